"""What the controller does for `spec.table`: statistics and analyses, their sums, and the preparation of the rows."""
