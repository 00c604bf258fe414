# Four learners fine-tune a pretrained transformer with LoRA; only the adapters are sent.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: fine-tuning
spec:
  learner:
    entrypoint: learner:DocstringLearner
    sourceRef: {name: fine-tuning}
    parameters:
      # On huggingface.co, or a folder
      model: cross-encoder/ms-marco-TinyBERT-L2-v2
  training:
    epochs: 1
    batchSize: 16
    learningRate: "0.003"
  termination:
    maxRounds: 15
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: site
      replicas: 4
      image: localhost/metisfl-learner:transformers
      resources:
        requests: {cpu: 50m, memory: 512Mi}
        limits: {memory: 2Gi}
