# What programs of the last release notice on purpose. Empty this list with each release.
#
# `step` quotes the upgrade step from the first section "Steps from …" of docs/operations/upgrading.md. A part is enough.
# `lines` has the lines that test_behaviour.py or test_programs.py print for the change. `*` stands for any text.

- step: The note of a validation without intervals has more advice.
  lines:
    - '*.validations[0].notes[0] was "the metrics of all sites have no intervals: *, and is now "the metrics of all sites have no intervals: *'
