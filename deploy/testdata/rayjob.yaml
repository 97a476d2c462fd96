# A RayJob without findings. TestLintRules breaks it once for each rule.
apiVersion: ray.io/v1
kind: RayJob
metadata:
  name: train
spec:
  submissionMode: K8sJobMode
  entrypoint: /fsx/gofsdp launch /fsx/run.yaml
  shutdownAfterJobFinishes: true
  rayClusterSpec:
    rayVersion: 2.58.0
    headGroupSpec:
      template:
        spec:
          containers:
            - &ray
              name: ray
              image: public.ecr.aws/deep-learning-containers/ray:train-ml-cuda-v1.1.0
              volumeMounts:
                - {name: tmp, mountPath: /tmp/ray}
                - {name: shm, mountPath: /dev/shm}
                - {name: fsx, mountPath: /fsx}
          volumes: &volumes
            - {name: tmp, emptyDir: {}}
            - {name: shm, emptyDir: {medium: Memory, sizeLimit: 16Gi}}
            - {name: fsx, persistentVolumeClaim: {claimName: fsx}}
    workerGroupSpecs:
      - groupName: gpus
        replicas: 2
        rayStartParams: {num-gpus: "4"}
        template:
          spec:
            nodeSelector: {node.kubernetes.io/instance-type: g6e.12xlarge}
            containers:
              - <<: *ray
                name: worker
                env:
                  - {name: FI_PROVIDER, value: efa}
                  - {name: NCCL_SOCKET_IFNAME, value: eth0}
                resources:
                  requests: {cpu: 40}
                  limits:
                    memory: 160Gi
                    nvidia.com/gpu: 4
                    vpc.amazonaws.com/efa: 1
            volumes: *volumes
    authOptions: {mode: token}
