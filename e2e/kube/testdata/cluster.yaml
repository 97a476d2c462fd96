# The published example's nodes, with roughly what EKS leaves allocatable, and the objects
# that the settings of a RayJob can refer to.
apiVersion: v1
kind: List
items:
  - apiVersion: v1
    kind: Node
    metadata: {name: m7i-xlarge, labels: {role: system, kubernetes.io/arch: amd64, topology.kubernetes.io/zone: b}}
    status:
      capacity: {cpu: 3920m, memory: 14Gi, ephemeral-storage: 71Gi, pods: 58}
      addresses: &kubelet [{type: InternalIP, address: 10.77.0.1}]
  - apiVersion: v1
    kind: Node
    metadata: {name: g6-12xlarge-a, labels: {role: gpu-worker, kubernetes.io/arch: amd64, topology.kubernetes.io/zone: a}}
    status: &g6
      capacity: {cpu: 47, memory: 178Gi, ephemeral-storage: 179Gi, pods: 110, nvidia.com/gpu: 4, vpc.amazonaws.com/efa: 1}
      addresses: *kubelet
  - apiVersion: v1
    kind: Node
    metadata: {name: g6-12xlarge-b, labels: {role: gpu-worker, kubernetes.io/arch: amd64, topology.kubernetes.io/zone: a}}
    spec: {taints: [{key: nvidia.com/gpu, effect: NoSchedule}]}
    status: *g6
  - apiVersion: v1
    kind: Namespace
    metadata: {name: ray-train}
  - apiVersion: v1
    kind: ServiceAccount
    metadata: {name: trainer, namespace: ray-train}
  - apiVersion: v1
    kind: Secret
    metadata: {name: hf-token, namespace: ray-train}
    stringData: {HF_TOKEN: test-token}
  - apiVersion: v1
    kind: PersistentVolume
    metadata: {name: shared}
    spec: {accessModes: [ReadWriteMany], capacity: {storage: 1Gi}, hostPath: {path: /unused}}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: shared, namespace: ray-train}
    spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
