# Three learners segment NIfTI volumes with a U-Net of MONAI.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: segmentation
spec:
  learner:
    entrypoint: learner:Segmenter
    parameters: {data: data/train}
  training:
    epochs: 2
    batchSize: 2
    learningRate: "0.005"
  evaluation:
    best: {metric: dice, goal: Maximise}
  termination:
    maxRounds: 15
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: site
      replicas: 3
