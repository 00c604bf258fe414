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
      - {name: radius}
      - {name: texture}
      - {name: perimeter}
      - {name: area}
      - {name: smoothness}
      - {name: compactness}
      - {name: concavity}
      - {name: concave_points}
      - {name: symmetry}
      - {name: fractal_dimension}
      - {name: benign, type: Category, values: ["0", "1"]}
    target: benign
  training:
    epochs: 2
    batchSize: 16
    learningRate: "0.05"
  termination:
    maxRounds: 20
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
