# Three hospitals train one network. No row of their tables leaves them.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: tumours
spec:
  learner:
    entrypoint: learner:HospitalLearner
  table:
    columns:
      - {name: radius, min: "0", max: "30"}
      - {name: texture, min: "0", max: "40"}
      - {name: perimeter, min: "0", max: "200"}
      - {name: area, min: "0", max: "3000"}
      - {name: smoothness, min: "0", max: "0.2"}
      - {name: compactness, min: "0", max: "0.4"}
      - {name: concavity, min: "0", max: "0.5"}
      - {name: concave_points, min: "0", max: "0.25"}
      - {name: symmetry, min: "0", max: "0.4"}
      - {name: fractal_dimension, min: "0", max: "0.1"}
      - {name: benign, type: Category, values: ["0", "1"]}
    target: benign
  training:
    epochs: 2
    batchSize: 16
    learningRate: "0.05"
  termination:
    maxRounds: 20
  ttlSecondsAfterFinished: 3600
  # Volumes only apply in a cluster.
  learnerGroups:
    - name: hospital-a
      parameters: {data: data/hospital-a.csv}
      volumes: [{name: data, persistentVolumeClaim: {claimName: hospital-a}}]
      volumeMounts: [{name: data, mountPath: /workspace/data}]
    - name: hospital-b
      parameters: {data: data/hospital-b.csv}
      volumes: [{name: data, persistentVolumeClaim: {claimName: hospital-b}}]
      volumeMounts: [{name: data, mountPath: /workspace/data}]
    - name: hospital-c
      parameters: {data: data/hospital-c.csv}
      volumes: [{name: data, persistentVolumeClaim: {claimName: hospital-c}}]
      volumeMounts: [{name: data, mountPath: /workspace/data}]
