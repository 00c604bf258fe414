# A trial at three hospitals, from the baseline table to a predictor. There is no learner code.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: study
spec:
  table:
    minCount: 11
    columns:
      - {name: arm, type: Category, values: [control, treated]}
      - {name: age, unit: years, min: "18", max: "99"}
      - {name: stage, type: Category, values: [I, II, III]}
      - {name: marker, min: "0"}
      - {name: relapse, min: "0", max: "1"}
      - {name: admissions, min: "0"}
      - {name: days, label: Follow-up, unit: days, min: "0", max: "1825"}
      - {name: died, min: "0", max: "1"}
  analyses:
    - {name: baseline, type: Table, by: arm, columns: [age, stage, marker], medians: [marker]}
    - {name: odds, type: Glm, family: Binomial, outcome: relapse, terms: [arm, age, stage]}
    - {name: rates, type: Glm, family: Poisson, outcome: admissions, exposure: days, terms: [arm], errors: Robust}
    - {name: curves, type: KaplanMeier, time: days, event: died, by: arm, timeStep: "7"}
    - {name: hazards, type: Cox, time: days, event: died, terms: [arm, age, stage]}
    - {name: risk, type: BoostedTrees, outcome: relapse, terms: [arm, age, stage, marker], trees: 20, maxDepth: 2}
  privacy:
    secureAggregation: {type: Masks}
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - {name: hospital-a, parameters: {data: data/hospital-a.csv}}
    - {name: hospital-b, parameters: {data: data/hospital-b.csv}}
    - {name: hospital-c, parameters: {data: data/hospital-c.csv}}
