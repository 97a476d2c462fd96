# The permissions of gofsdp deploy run, status, fetch and delete. Grant them with:
#   gofsdp deploy rbac | kubectl -n ray-train apply -f -
#   kubectl -n ray-train create rolebinding gofsdp --role gofsdp --user USER
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: gofsdp
rules:
  - apiGroups: [ray.io]
    resources: [rayjobs]
    verbs: [create, get, patch, delete]
  # patch releases the workers before a fetch.
  - apiGroups: [ray.io]
    resources: [rayclusters]
    verbs: [get, patch]
  # With patch above: --retry brings back workers that KubeRay has released.
  - apiGroups: [ray.io]
    resources: [rayjobs/status]
    verbs: [patch]
  # The route to the head pod: uploads, the job's log and the results.
  - apiGroups: [""]
    resources: [pods/proxy]
    verbs: [get, create, update]
  # The route where a firewall or a NetworkPolicy blocks the pod proxy.
  - apiGroups: [""]
    resources: [pods/portforward]
    verbs: [get, create]
  # Ray's token. Whoever can create RayJobs can already mount any Secret of the namespace.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create, get]
  # Optional: why a pod is not ready, and whether the head fits a node.
  - apiGroups: [""]
    resources: [pods, events]
    verbs: [list]
  # Optional: the end of a crashed container's log.
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]
  # For --network-policy:
  # - apiGroups: [networking.k8s.io]
  #   resources: [networkpolicies]
  #   verbs: [create]
