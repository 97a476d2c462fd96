# ---- Kubernetes

KUBE := $(CURDIR)/.cache/kube
# Each cluster is a release of KubeRay and an environment with Ray. AWS's example has KubeRay 1.4.0 and the Ray of .venv/ray.
CLUSTERS ?= $(if $(FULL),1.8.0/ray-latest 1.4.0/ray,1.8.0/ray)
KUBE_DOWNLOADS = .cache/kube/ready $(foreach c,$(CLUSTERS),.cache/kube/kuberay-$(dir $(c))ready .venv/$(notdir $(c))/ready)
KUBE_TEST_NEEDS = build-sim $(KUBE_DOWNLOADS)
KUBE_TEST_ENV = GOFSDP_KUBE_TOOLS=$(KUBE) GOFSDP_KUBERAY=$${cluster%/*} GOFSDP_RAY_VENV=$(CURDIR)/.venv/$${cluster\#*/}

.PHONY: e2e-kube
e2e-kube: $(KUBE_TEST_NEEDS) .cache/s3/ready .venv/model/ready $(if $(FULL),.venv/pixels/ready .venv/trl/ready) ## Run RayJobs on real Kubernetes, KubeRay and Ray (root, iproute2, wget, micromamba, Python, network once)
	@command -v wget >/dev/null || { echo "wget is missing, and KubeRay's readiness probes use it; apt-get install wget" >&2; exit 1; }
	set -e; for cluster in $(CLUSTERS); do \
		$(KUBE_TEST_ENV) GOFSDP_WEED=$(CURDIR)/.cache/s3/bin/weed GOFSDP_PYTHON=$(CURDIR)/.venv/model/bin/python \
			GOFSDP_TRL=$$(echo $(CURDIR)/.venv/trl/lib/*/site-packages) \
			GOFSDP_PIXELS=$(PIXELS) $(GO_TEST) -count=1 -timeout=60m ./e2e/kube $(ARGS); \
	done

.PHONY: bench-fetch
bench-fetch: $(KUBE_TEST_NEEDS) ## Measure the memory of deploy run while it fetches 2 GB (needs as e2e-kube)
	cluster=$(firstword $(CLUSTERS)); $(KUBE_TEST_ENV) go test -timeout=30m -run '^$$' -bench Fetch -benchtime=1x ./e2e/kube

# These are the newest builds of Kubernetes and etcd that could be installed from conda-forge.
.cache/kube/ready:
	@command -v micromamba >/dev/null || { echo "micromamba is missing; it installs Kubernetes and etcd from conda-forge" >&2; exit 1; }
	rm -rf $(KUBE)/env
	micromamba create -q -y -p $(KUBE)/env -c conda-forge --override-channels \
		kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16
	@touch $@

# The operator is built without optimization, which compiles faster. The standard library comes from the build cache.
.cache/kube/kuberay-%/ready: MODULE = github.com/ray-project/kuberay/ray-operator@v$*
.cache/kube/kuberay-%/ready:
	rm -rf $(@D)
	CGO_ENABLED=0 GOBIN=$(CURDIR)/$(@D) go install -trimpath -gcflags='all=-N -l -dwarf=false' -gcflags=std=-dwarf=false -ldflags='-s -w' $(MODULE)
	cp -r --no-preserve=mode "$$(go env GOMODCACHE)/$(MODULE)/config/crd/bases" $(@D)/crds
	@touch $@
