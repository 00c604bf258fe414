# `make docs` builds a searchable site of docs/ in build/docs.
site_name: MetisFL operator
site_description: Federated learning on Kubernetes
docs_dir: docs
site_dir: build/docs
exclude_docs: |
  /README.md
hooks: [hack/docs_links.py]
theme:
  name: material
  font: false # the theme's fonts would come from another host
  icon: {logo: material/lan}
  features: [content.code.copy, navigation.footer, navigation.tabs, navigation.top, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: indigo
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: indigo
      toggle: {icon: material/weather-sunny, name: Switch to light mode}
extra_css: [site.css]
markdown_extensions:
  - tables
  - sane_lists
  - toc: {permalink: true, toc_depth: 3}
  - pymdownx.highlight
  - pymdownx.superfences
validation:
  links: {anchors: warn, unrecognized_links: warn}
nav:
  - Start:
      - Overview: index.md
      - Install: start/install.md
      - Concepts: start/concepts.md
      - On one machine: start/local.md
      - Statistics across hospitals: start/statistics.md
      - On Kubernetes: start/kubernetes.md
      - On kind: start/kind.md
      - Dashboards: start/dashboards.md
      - Tutorial: start/tutorial.md
      - Tutorial for a consortium: start/consortium.md
      - Coming from other tools: start/migrating.md
  - Learners:
      - Writing a learner: learners/writing.md
      - PyTorch: learners/pytorch.md
      - Images and scans: learners/images.md
      - Language models: learners/language-models.md
      - Keras, JAX, scikit-learn and Flower: learners/frameworks.md
      - Training scripts: learners/scripts.md
      - Large models: learners/large-models.md
      - GPUs: learners/gpus.md
      - Predicting and exporting: learners/prediction.md
  - Tables:
      - Tables: tables/columns.md
      - Files of tables: tables/files.md
      - Texts: tables/texts.md
      - Forecasts: tables/forecasts.md
      - Analyses: tables/analyses.md
      - Regression and survival: tables/regression-and-survival.md
      - Boosted trees: tables/boosted-trees.md
      - Validating a model: tables/validation.md
  - Training:
      - Protocols: training/protocols.md
      - Local training and aggregation: training/aggregation.md
      - Evaluation: training/evaluation.md
      - Slow network links: training/slow-lines.md
      - Aggregators: training/topologies.md
      - Simulation: training/simulation.md
      - Compare methods: training/compare-methods.md
  - Privacy:
      - Choosing a protection: privacy/overview.md
      - MetisFL in a hospital: privacy/hospital.md
      - What results can show: privacy/disclosure.md
      - Secure aggregation with masks: privacy/masks.md
      - Encrypted models: privacy/encryption.md
      - A private model: privacy/private-model.md
      - Differential privacy: privacy/differential-privacy.md
      - Private studies: privacy/private-studies.md
      - Site policy: privacy/site-policy.md
      - Certificates and access: privacy/security.md
  - Operations:
      - Running federations in a cluster: operations/cluster.md
      - Queues: operations/queues.md
      - Changes and backups: operations/changes.md
      - External sites: operations/sites.md
      - Offers: operations/offers.md
      - Confinement: operations/confinement.md
      - Deciding on studies: operations/stewards.md
      - Delivering models and metrics: operations/output.md
      - Troubleshooting: operations/alerts.md
      - Upgrading: operations/upgrading.md
      - Runs to repeat: operations/runs-to-repeat.md
  - Measurements:
      - Benchmarks: measurements/benchmarks.md
      - Accuracy: measurements/accuracy.md
      - Cost of privacy: measurements/cost-of-privacy.md
  - Internals:
      - Architecture: internals/architecture.md
      - Changing the project: internals/changing.md
      - Testing: internals/testing.md
  - Reference:
      - Commands: reference/commands.md
      - Federation: reference/api.md
      - A site's files: reference/site.md
      - Features that work together: reference/compatibility.md
      - Supported platforms: reference/platforms.md
      - Python API: reference/python-api.md
      - REST API: reference/rest.md
      - Settings and exit statuses: reference/settings.md
      - Warnings: reference/warnings.md
      - File formats: reference/formats.md
      - Disclosure rules: reference/disclosure.md
      - Alerts and states: reference/alerts.md
      - Prometheus metrics: reference/metrics.md
