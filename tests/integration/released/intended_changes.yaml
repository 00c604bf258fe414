# What programs of the last release notice on purpose. Empty this list with each release.
#
# `step` quotes the upgrade step from the first section "Steps from …" of docs/operations/upgrading.md. A part is enough.
# `lines` has the lines that test_behaviour.py or test_programs.py print for the change. `*` stands for any text.
- step: Replace `Correction.add_to_gradients` with `Correction.add_to_weights`
  lines:
    - metisfl_learner.adapters.torch.Correction.add_to_gradients is missing
- step: Upgrade the command `metisfl` before you run `metisfl restore`
  lines:
    - python -m metisfl.archive.receiver is missing
- step: Leave out `--client` of `metisfl bench round`
  lines:
    - metisfl bench round no longer has --client *
- step: Update alerts and scripts that name other warnings
  lines:
    - "metisfl run analyses.yaml --output analysed --json: .json.warnings.AnalysisProblem() is missing"
    - "metisfl.simulate: .warnings.BatchesDiffer(a-0) is missing"
