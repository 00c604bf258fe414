"""Collects a learner's warnings until they are sent, and decides which of them may leave a private study.

`lost_state` is here because the context itself raises its warnings. The checks behind other warnings are in `checks`.
"""
