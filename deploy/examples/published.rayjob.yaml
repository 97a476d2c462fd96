# Rendered by gofsdp deploy render: 8 GPU ranks on 2 worker pods.
# The cluster keeps running after the job ends, until this RayJob is deleted.
apiVersion: ray.io/v1
kind: RayJob
metadata:
  name: gofsdp-published
  namespace: ray-train
  annotations:
    gofsdp-config: |
      model: Qwen/Qwen2.5-1.5B
      data:
        path: [random]
        sequence_length: 128
      train:
        steps: 5
        batch: 8
        precision: bf16
        lr: 2.0e-05
        schedule: constant
        clip: 0.0
        export: bf16
      scaling:
        num_workers: 8
        nodes: 2
        sharding:
          strategy: auto
          reduce_dtype: bf16
        device: cuda
        nccl:
          require: efa
      run:
        failure:
          max_failures: 3
        processes:
          start_within: 30m
    gofsdp-manifest-digest: sha256:2114161fca7da3ae51c83ad3c5ad8876cd107951fc26eb685370aaa997fbc7a5
spec:
  submissionMode: InteractiveMode
  rayClusterSpec:
    rayVersion: 2.58.0
    headGroupSpec:
      rayStartParams:
        dashboard-host: 0.0.0.0
        num-cpus: "0"
        num-gpus: "0"
      template:
        metadata:
          annotations:
            cluster-autoscaler.kubernetes.io/safe-to-evict: "false"
            karpenter.sh/do-not-disrupt: "true"
          labels:
            gofsdp-job: gofsdp-published
        spec:
          nodeSelector:
            kubernetes.io/arch: amd64
            role: system
          containers:
            - name: ray-head
              image: public.ecr.aws/deep-learning-containers/ray:train-ml-cuda-v1.1.0
              env:
                - name: NVIDIA_VISIBLE_DEVICES
                  value: void
                - name: GOFSDP_IMAGE
                  value: public.ecr.aws/deep-learning-containers/ray:train-ml-cuda-v1.1.0
                - name: RAY_AUTH_MODE
                  value: token
                - name: RAY_AUTH_TOKEN
                  valueFrom:
                    secretKeyRef:
                      name: gofsdp-published-ray-token
                      key: token
              lifecycle:
                preStop:
                  exec:
                    command:
                      - /bin/bash
                      - -c
                      - |
                        # Let gofsdp save a checkpoint, and Ray record its exit, before Ray stops.
                        cd "${1:-/proc}" || exit
                        in_ray_job() { grep -qsz ^RAY_JOB_CONFIG_JSON_ENV_VAR= "$@"; }
                        # Go records the main package in the binary, whatever the file is called.
                        is_gofsdp() { LC_ALL=C grep -qsa $'path\tgithub.com/gofsdp/gofsdp/cmd/gofsdp$' "$1"; }
                        saving=()
                        for pid in [0-9]*; do
                          mapfile -d '' args <"$pid/cmdline" || continue
                          [[ ${args[1]} =~ ^(agent|launch)$ ]] && in_ray_job "$pid/environ" && is_gofsdp "$pid/exe" &&
                            kill -USR1 "$pid" && saving+=("$pid/environ")
                        done
                        if [[ ${saving[0]} ]]; then
                          while in_ray_job "${saving[@]}"; do sleep 1; done
                          sleep 4
                        fi
                        ray stop
              ports:
                - name: gcs-server
                  containerPort: 6379
                - name: serve
                  containerPort: 8000
                - name: metrics
                  containerPort: 8080
                - name: ray-dashboard
                  containerPort: 8265
                - name: client
                  containerPort: 10001
                - name: dashboard
                  containerPort: 8266
              resources:
                limits:
                  cpu: "4"
                  memory: 16Gi
                requests:
                  cpu: "2"
                  ephemeral-storage: 42Gi
                  memory: 8Gi
              volumeMounts:
                - name: ray-tmp
                  mountPath: /tmp/ray
            - name: gofsdp-operator-proxy
              image: public.ecr.aws/deep-learning-containers/ray:train-ml-cuda-v1.1.0
              command:
                - python3
                - -I
                - -c
                - |
                  # KubeRay 1.4 sends no token. This proxy lets it read a job's status, and start the one
                  # job whose digest is in GOFSDP_JOB_DIGEST. It forwards nothing else to Ray.
                  import copy
                  import hashlib
                  import http.client
                  import http.server
                  import json
                  import os
                  import re
                  import signal
                  import sys
                  import threading
                  import time
                  from typing import Any

                  PORT, RAY_PORT = map(int, sys.argv[1:])
                  JOB_ID = r"\w[\w.-]{0,127}"
                  STATUS = ("status", "message", "error_type", "start_time", "end_time")
                  EDITED = "the RayJob's entrypoint or runtime environment was edited; render it again, or render it with --token-auth"
                  lock = threading.Lock()
                  started = refused = ""


                  def ask_ray(method: str, path: str, body: Any = None) -> tuple[int, bytes]:
                      headers = {"Authorization": "Bearer " + os.environ["RAY_AUTH_TOKEN"], "Content-Type": "application/json"}
                      connection = http.client.HTTPConnection("127.0.0.1", RAY_PORT, timeout=30)
                      try:
                          connection.request(method, path, body and json.dumps(body), headers)
                          response = connection.getresponse()
                          return response.status, response.read()
                      except OSError:
                          return 502, b""
                      finally:
                          connection.close()


                  class Handler(http.server.BaseHTTPRequestHandler):
                      timeout = 30

                      def do_GET(self) -> None:
                          match = re.fullmatch(f"/api/jobs/({JOB_ID})", self.path, re.ASCII)
                          if not match:
                              return self.send_error(403)
                          code, body = ask_ray("GET", self.path)
                          if code == 404 and match[1] == refused:
                              return self.reply({"status": "FAILED", "message": EDITED})
                          if code != 200:
                              return self.send_error(code)
                          job = json.loads(body)
                          if match[1] != started:  # the other lines quote the job's log
                              job["message"] = (job.get("message") or "").partition("\n")[0]
                          self.reply({key: job.get(key) for key in STATUS})

                      def do_POST(self) -> None:
                          global started, refused
                          size = int(self.headers.get("Content-Length", 0))
                          if self.path != "/api/jobs/" or not 0 < size < 1 << 20:
                              return self.send_error(403)
                          job = json.loads(self.rfile.read(size))
                          job_id = job.pop("submission_id", "")
                          if not re.fullmatch(JOB_ID, job_id, re.ASCII):
                              return self.send_error(403)
                          checked = copy.deepcopy(job)
                          checked.get("runtime_env", {}).get("env_vars", {}).pop("GOFSDP_MANIFEST_DIGEST", None)
                          text = json.dumps(checked, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
                          if hashlib.sha256(text.encode()).hexdigest() != os.environ["GOFSDP_JOB_DIGEST"]:
                              refused = job_id
                              return self.send_error(403)
                          with lock:
                              started = started or job_id
                          if job_id != started:
                              return self.send_error(403)
                          code, _ = ask_ray("POST", self.path, {**job, "submission_id": job_id})
                          if code != 200:
                              return self.send_error(code)
                          self.reply({"job_id": job_id})

                      def reply(self, value: Any) -> None:
                          self.send_response(200)
                          self.end_headers()
                          self.wfile.write(json.dumps(value).encode())

                      def log_request(self, *_: Any) -> None:
                          pass


                  signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
                  threading.Thread(target=http.server.ThreadingHTTPServer(("", PORT), Handler).serve_forever, daemon=True).start()
                  signal.sigwait([signal.SIGTERM])
                  while ask_ray("GET", "/api/version")[0] != 502:  # KubeRay must still see how an evicted job ends
                      time.sleep(1)
                - "8266"
                - "8265"
              env:
                - name: NVIDIA_VISIBLE_DEVICES
                  value: void
                - name: RAY_AUTH_TOKEN
                  valueFrom:
                    secretKeyRef:
                      name: gofsdp-published-ray-token
                      key: token
                - name: GOFSDP_JOB_DIGEST
              resources:
                limits:
                  cpu: 500m
                  memory: 256Mi
                requests:
                  cpu: 50m
                  memory: 64Mi
          terminationGracePeriodSeconds: 600
          volumes:
            - name: ray-tmp
              emptyDir: {}
    workerGroupSpecs:
      - groupName: gpu-workers
        replicas: 2
        minReplicas: 2
        maxReplicas: 2
        rayStartParams:
          num-gpus: "4"
        template:
          metadata:
            annotations:
              cluster-autoscaler.kubernetes.io/safe-to-evict: "false"
              karpenter.sh/do-not-disrupt: "true"
            labels:
              gofsdp-job: gofsdp-published
          spec:
            nodeSelector:
              kubernetes.io/arch: amd64
              role: gpu-worker
            tolerations:
              - key: nvidia.com/gpu
                operator: Exists
            affinity:
              nodeAffinity:
                requiredDuringSchedulingIgnoredDuringExecution:
                  nodeSelectorTerms:
                    - matchExpressions:
                        - key: node.kubernetes.io/instance-type
                          operator: NotIn
                          values:
                            - g4dn.xlarge
                            - g4dn.2xlarge
                            - g4dn.4xlarge
                            - g4dn.8xlarge
                            - g4dn.12xlarge
                            - g4dn.16xlarge
                            - g4dn.metal
              podAffinity:
                requiredDuringSchedulingIgnoredDuringExecution:
                  - labelSelector:
                      matchLabels:
                        gofsdp-job: gofsdp-published
                        ray.io/node-type: worker
                    topologyKey: topology.kubernetes.io/zone
            containers:
              - name: ray-worker
                image: public.ecr.aws/deep-learning-containers/ray:train-ml-cuda-v1.1.0
                env:
                  - name: NCCL_SOCKET_IFNAME
                    value: eth0
                  - name: FI_PROVIDER
                    value: efa
                  - name: NCCL_NET_PLUGIN
                    value: ofi
                  - name: RAY_memory_monitor_refresh_ms
                    value: "0"
                  - name: GOFSDP_IMAGE
                    value: public.ecr.aws/deep-learning-containers/ray:train-ml-cuda-v1.1.0
                  - name: RAY_AUTH_MODE
                    value: token
                  - name: HF_HUB_CACHE
                    value: /tmp/hub-cache
                  - name: GOFSDP_CACHE_MEMORY
                    value: "3087428608"
                  - name: GOFSDP_NODE
                    valueFrom:
                      fieldRef:
                        fieldPath: spec.nodeName
                  - name: RAY_AUTH_TOKEN
                    valueFrom:
                      secretKeyRef:
                        name: gofsdp-published-ray-token
                        key: token
                lifecycle:
                  preStop:
                    exec:
                      command:
                        - /bin/bash
                        - -c
                        - |
                          # Let gofsdp save a checkpoint, and Ray record its exit, before Ray stops.
                          cd "${1:-/proc}" || exit
                          in_ray_job() { grep -qsz ^RAY_JOB_CONFIG_JSON_ENV_VAR= "$@"; }
                          # Go records the main package in the binary, whatever the file is called.
                          is_gofsdp() { LC_ALL=C grep -qsa $'path\tgithub.com/gofsdp/gofsdp/cmd/gofsdp$' "$1"; }
                          saving=()
                          for pid in [0-9]*; do
                            mapfile -d '' args <"$pid/cmdline" || continue
                            [[ ${args[1]} =~ ^(agent|launch)$ ]] && in_ray_job "$pid/environ" && is_gofsdp "$pid/exe" &&
                              kill -USR1 "$pid" && saving+=("$pid/environ")
                          done
                          if [[ ${saving[0]} ]]; then
                            while in_ray_job "${saving[@]}"; do sleep 1; done
                            sleep 4
                          fi
                          ray stop
                resources:
                  limits:
                    cpu: "40"
                    memory: 160Gi
                    nvidia.com/gpu: "4"
                    vpc.amazonaws.com/efa: "1"
                  requests:
                    cpu: "40"
                    ephemeral-storage: 1Gi
                    memory: 160Gi
                    nvidia.com/gpu: "4"
                    vpc.amazonaws.com/efa: "1"
                volumeMounts:
                  - name: ray-tmp
                    mountPath: /tmp/ray
                  - name: shm
                    mountPath: /dev/shm
                  - name: hub-cache
                    mountPath: /tmp/hub-cache
            terminationGracePeriodSeconds: 600
            volumes:
              - name: ray-tmp
                emptyDir: {}
              - name: shm
                emptyDir:
                  medium: Memory
                  sizeLimit: 16Gi
              - name: hub-cache
                emptyDir:
                  medium: Memory
                  sizeLimit: 159551Mi
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: gofsdp-published-ray-token
  namespace: ray-train
---
apiVersion: v1
kind: Secret
metadata:
  name: gofsdp-published-ray-token
  namespace: ray-train
  annotations:
    kubernetes.io/service-account.name: gofsdp-published-ray-token
type: kubernetes.io/service-account-token
