# Learners are spread over GPU nodes, the controller must not be evicted, and its volume is kept after the federation.
# Their image has a CUDA build of PyTorch: `hack/images learner --build-arg TORCH_BUILD=+cu130 --tag cuda --push
# registry.example/team` builds it.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: gpu
spec:
  learner:
    entrypoint: metisfl_learner.examples.digits:DigitsLearner
    partitions: 8 # room for twice as many learners
  termination:
    maxRounds: 50
  learnerGroups:
    - name: a100
      replicas: 4
      image: registry.example/team/metisfl-learner:cuda
      resources:
        requests: {cpu: "1", memory: 2Gi}
        limits: {memory: 8Gi, nvidia.com/gpu: 1}
      runtimeClassName: nvidia
      nodeSelector:
        nvidia.com/gpu.product: NVIDIA-A100-SXM4-40GB
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway}
      priorityClassName: training
      imagePullSecrets:
        - name: registry
      env:
        - {name: OMP_NUM_THREADS, value: "1"}
      # Workers of PyTorch's DataLoaders pass batches through /dev/shm, which has 64 MiB otherwise.
      volumes:
        - {name: shared-memory, emptyDir: {medium: Memory}}
      volumeMounts:
        - {name: shared-memory, mountPath: /dev/shm}
  controller:
    protectFromEviction: true
    resources:
      requests: {cpu: "1", memory: 2Gi}
      limits: {cpu: "4", memory: 4Gi}
    storage:
      size: 20Gi
      retain: true
