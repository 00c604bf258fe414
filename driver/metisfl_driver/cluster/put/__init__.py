"""Copies files to a volume claim, for `metisfl data put`, `submit` and `restore`.

`files` lists what is sent. `job` describes the temporary Job, whose pod runs `receiver`, and `transfer` talks to the
receiver through a forwarded port. `putting` runs these steps.

The pod belongs to a Job, because Kubernetes removes a finished Job even if the command was killed. The Job's name
depends only on the claim, so two commands never write to one volume at the same time.
"""
