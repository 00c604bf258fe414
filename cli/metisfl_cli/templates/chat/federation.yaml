# Learners fine-tune a language model on their conversations, and send only its LoRA adapter: metisfl run .
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: my-federation
spec:
  learner:
    entrypoint: learner:MyLearner
    # Libraries that are imported once for all learners on this machine, before your code runs.
    preload: [torch, metisfl_learner.adapters.torch, transformers.modeling_utils, peft]
    parameters:
      # Each learner loads this model itself, and refuses files with another checksum. Its licence applies to yours.
      base: BASE
      rank: "16"  # A higher rank can learn more, and makes the adapter larger.
      alpha: "32"  # The adapter's output is multiplied by alpha / rank.
      maxLength: "MAX_LENGTH"  # Later tokens of a conversation are cut.
      # microBatchSize: "1"  # The examples in memory at once, if memory runs out. It does not change the result.
  training:
    seed: 0  # The same seed repeats a run on this machine.
    steps: STEPS
    batchSize: BATCH_SIZE
    learningRate: "LEARNING_RATE"
  # Later rounds can overfit, so the result is the version with the lowest held-out loss.
  evaluation:
    best: {metric: loss, goal: Minimise}
  termination:
    # The run ends when three rounds have not lowered the held-out loss by more than minDelta.
    plateau: {metric: loss, goal: Minimise, rounds: 3, minDelta: "0.002"}
    maxRounds: 12
  # In a cluster, the controller stops an hour after the end. Commands that need it start it again.
  ttlSecondsAfterFinished: 3600
  learnerGroups: GROUPS
