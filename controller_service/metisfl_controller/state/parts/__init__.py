"""The parts of `CommittedState`: what a running controller holds in memory of its state directory, by subject.

Each part loads and stores its own subject, and only its own methods assign its attributes. Use the parts on the event
loop, unless a method says otherwise. The contracts in `hack/import-contracts.toml` say which part may use which.
"""
