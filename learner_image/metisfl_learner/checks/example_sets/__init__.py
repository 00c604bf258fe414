"""Describes a learner's examples, and warns if they make its metrics misleading.

`description` holds their number, classes and `fingerprints`. `comparison` has the rules, and `records` keeps
descriptions in files on the learner's machine. No message to the controller contains a fingerprint.
"""
