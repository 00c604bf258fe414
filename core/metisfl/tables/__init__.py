"""What controller and learners both compute about tables (`spec.table`). Files are read by `metisfl_learner.tables`."""
