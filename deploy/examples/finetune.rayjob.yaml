# Rendered by gofsdp deploy render: 8 GPU ranks on 2 worker pods.
# The cluster is deleted when the job ends. The results stay on the claim fsx-lustre-pvc.
apiVersion: ray.io/v1
kind: RayJob
metadata:
  name: gofsdp-finetune
  namespace: ray-train
  annotations:
    gofsdp-manifest-digest: sha256:83634d9bf2ef1712c6cc8c146ac8a69314a813f4a95e776d6e16bd8ea7215446
spec:
  submissionMode: HTTPMode
  entrypoint: ./gofsdp launch env:GOFSDP_CONFIG
  runtimeEnvYAML: |
    working_dir: file:///fsx/finetune.zip
    env_vars:
      GOFSDP_CONFIG: |
        model: Qwen/Qwen2.5-1.5B
        data:
          path: [train.csv]
          validation: [test.csv]
          template:
            prompt: "{{ text }}\nIntent:"
            completion: " {{ category | replace('_', ' ') }}"
          sequence_length: 256
        train:
          epochs: 2
          batch: 8
          precision: bf16
          lr: 2.0e-05
          warmup: 10
          eval_every: 50
          export: bf16
          task:
            path: [test.csv]
            limit: 512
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
          name: gofsdp-finetune-c021eda3
          storage_path: /fsx/runs
          failure:
            max_failures: 3
          processes:
            start_within: 30m
      GOFSDP_MANIFEST_DIGEST: sha256:83634d9bf2ef1712c6cc8c146ac8a69314a813f4a95e776d6e16bd8ea7215446
      RAY_JOB_STOP_WAIT_TIME_S: "600"
  backoffLimit: 2
  shutdownAfterJobFinishes: true
  ttlSecondsAfterFinished: 30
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
            gofsdp-job: gofsdp-finetune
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
                  value: disabled
                - name: HF_HOME
                  value: /fsx/hf_cache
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
                  cpu: "4"
                  memory: 16Gi
                requests:
                  cpu: "2"
                  ephemeral-storage: 1Gi
                  memory: 8Gi
              volumeMounts:
                - name: ray-tmp
                  mountPath: /tmp/ray
                - name: storage
                  mountPath: /fsx
          terminationGracePeriodSeconds: 600
          volumes:
            - name: ray-tmp
              emptyDir: {}
            - name: storage
              persistentVolumeClaim:
                claimName: fsx-lustre-pvc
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
              gofsdp-job: gofsdp-finetune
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
                        gofsdp-job: gofsdp-finetune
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
                    value: disabled
                  - name: HF_HOME
                    value: /fsx/hf_cache
                  - name: GOFSDP_NODE
                    valueFrom:
                      fieldRef:
                        fieldPath: spec.nodeName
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
                  - name: storage
                    mountPath: /fsx
                  - name: shm
                    mountPath: /dev/shm
            terminationGracePeriodSeconds: 600
            volumes:
              - name: ray-tmp
                emptyDir: {}
              - name: storage
                persistentVolumeClaim:
                  claimName: fsx-lustre-pvc
              - name: shm
                emptyDir:
                  medium: Memory
                  sizeLimit: 16Gi
