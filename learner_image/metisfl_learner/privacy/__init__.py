"""How updates are protected before they leave the learner.

Everything that leaves a site passes through `gate.py`, which enforces the site's rules, charges the privacy budget and
writes the ledger. `site_rules.py` resolves these rules, and `rules.py` and `floors.py` have their checks.
`safeguards.py` refuses weaker terms and chooses the `Protection` (`protection.py`), through which every upload passes.
A script runs in processes of its own, but the gate and the protection stay in the learner's.
"""
