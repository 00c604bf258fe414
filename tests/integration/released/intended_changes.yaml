# What programs of the last release notice on purpose. Empty this list with each release.
#
# `step` quotes the upgrade step from the first section "Steps from …" of docs/operations/upgrading.md. A part is enough.
# `lines` has the lines that test_behaviour.py or test_programs.py print for the change. `*` stands for any text.
