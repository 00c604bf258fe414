"""What follows from a Federation's spec. Pure.

This includes its groups' federations, who reads which data, the partitions, the settings that learners receive (terms),
and the names of objects.
"""
