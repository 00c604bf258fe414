# The breast cancer cohorts of Royston and Altman (2013). Each site keeps its file as it was published.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: published-study
spec:
  table:
    columns:
      - {name: age, unit: years}
      - {name: hormon, label: Hormonal treatment}
      - {name: nodes, label: Positive nodes, min: "0"}
      # Only Rotterdam has these columns.
      - {name: size_class, type: Category, values: ["<=20", "20-50", ">50"], optional: true, auxiliary: true}
      - {name: rtime, optional: true, auxiliary: true}
      - {name: recur, optional: true, auxiliary: true}
      - {name: dtime, optional: true, auxiliary: true}
      - {name: death, optional: true, auxiliary: true}
      # Only the German trial has these.
      - {name: size_mm, optional: true, auxiliary: true}
      - {name: rfstime, optional: true, auxiliary: true}
      - {name: status, optional: true, auxiliary: true}
  derived:
    - name: tumour
      value: cut(size_mm, 20, 50) if missing(size_class) else size_class
      values: ["<=20", "20-50", ">50"]
      label: Tumour size
      unit: mm
    - {name: log_nodes, value: log(nodes)}
    - {name: all_days, value: "(rtime if recur else dtime) if missing(rfstime) else rfstime", auxiliary: true}
    # Recurrence-free survival, censored after five years.
    - {name: days, value: "min(all_days, 1826)", max: "1826", label: Follow-up, unit: days}
    - {name: event, value: "((recur or death) if missing(status) else status) and all_days <= 1826"}
    - {name: arm, value: hormon == 1, values: [untreated, treated]}
  where: nodes > 0
  analyses:
    - {name: baseline, type: Table, by: arm, columns: [age, tumour, nodes]}
    - {name: curves, type: KaplanMeier, time: days, event: event, by: arm, timeStep: "7"}
    - {name: hazards, type: Cox, time: days, event: event, terms: [hormon, age, tumour, log_nodes]}
    - {name: older, type: Cox, time: days, event: event, terms: [hormon, log_nodes], where: age >= 65}
    - {name: by-age, type: Cox, time: days, event: event, terms: [hormon, "spline(age, 35, 48, 60, 75)"]}
    - name: rates
      type: Glm
      family: Poisson
      outcome: event
      exposure: days
      terms: [hormon, age, tumour, log_nodes]
      errors: Robust
      sites: Intercepts
      heterogeneity: true
    - {name: propensity, type: Glm, family: Binomial, outcome: arm, terms: [age, tumour, log_nodes], sites: Intercepts}
    - {name: weighted, type: Cox, time: days, event: event, terms: [arm], weights: {from: propensity, estimand: Overlap}}
    # The treated women of the trial, with the untreated women of Rotterdam as an external control arm.
    - name: external
      type: Cox
      where: hormon == (not missing(rfstime))
      time: days
      event: event
      terms: [hormon, age, tumour, log_nodes]
      baseline: {cuts: ["365"]}
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - {name: rotterdam, parameters: {data: data/rotterdam.csv, table.heading.size_class: size}}
    - {name: gbsg, parameters: {data: data/gbsg.csv, table.heading.size_mm: size}}
