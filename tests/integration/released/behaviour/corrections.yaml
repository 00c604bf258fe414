# The differences from a release that are no breaks: corrected wrong results, and restored protections.
# Each has its reason, and regular expressions that match whole lines of the comparison.
0.8.0:
  - reason: >-
      Under a policy without regressionDetails, a site sent cells, exact deciles, squared errors, and a model with a
      small subgroup. It answers as in 0.7.0 again, which includes the coarser sums of the calibration.
    lines:
      - 'policy .*: the site no longer sends \w+/(outcomes by \w+|sites with other outcomes)'
      - 'policy .*: the site no longer sends scored/(deciles|many_risks|risk_ranks|squared_errors)'
      - 'policy .*: the site no longer sends by-stage/.*'
      - 'policy .*: the site now also sends scored/calibration'
  - reason: The other subgroups and the totals revealed a withheld subgroup, so a further one is withheld.
    lines:
      - '\w+/results\.json: \.by-stage\.(terms\[.*stage=II\]|subgroups\[1\]|interaction).*, and is now (null|true)'
      - '\w+/results\.json: the length of \.by-stage\.problems\[SmallGroup\]\.terms was 2, and is now 4'
