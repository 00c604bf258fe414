apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: packed-masks}
spec:
  learner:
    entrypoint: benchmarks.experiments.packed_masks:Site
  training: {steps: 40, batchSize: 32, learningRate: "0.1"}
  privacy:
    secureAggregation: {}
  evaluation: {everyRounds: 10}
  termination: {maxRounds: 30}
  learnerGroups:
    - {name: site, replicas: 4}
