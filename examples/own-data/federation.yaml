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
  learnerGroups:
    - name: hospital-a
      parameters: {data: data/hospital-a.csv}
    - name: hospital-b
      parameters: {data: data/hospital-b.csv}
    - name: hospital-c
      parameters: {data: data/hospital-c.csv}
