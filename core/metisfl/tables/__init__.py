"""What controller and learners both compute about tables (`spec.table`), such as their statistics.

Files are read by `metisfl_reader`.
"""
