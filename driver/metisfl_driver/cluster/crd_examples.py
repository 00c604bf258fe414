"""Examples for the parts of a spec, which `kubectl explain mfed.spec.protocol` and docs/reference/api.md show.

Each is one line of YAML. A test checks that a Federation with the example is valid.
"""

from collections.abc import Mapping

EXAMPLES: Mapping[str, str] = {
    "learner": "{entrypoint: 'my_learner:MyLearner', sourceRef: {name: my-code}, parameters: {alpha: '0.5'}}",
    "table": "{columns: [{name: age}, {name: stage, type: Category, values: [I, II]}], target: stage}",
    "accept": "[UnitsDiffer]",
    "derived": "[{name: older, value: 'age >= 65'}]",
    "analyses": "[{name: odds, type: Glm, family: Binomial, outcome: stage, terms: [age]}]",
    "initialModel": "{from: File, file: /models/base.safetensors}",
    "training": "{epochs: 2, batchSize: 64, learningRate: '0.01'}",
    "evaluation": "{everyRounds: 5}",
    "topology": "{type: Swarm, swarm: {mergeDeadlineSeconds: 300}}",
    "protocol": "{type: Synchronous, synchronous: {quorumPercent: 80, roundDeadlineSeconds: 600}}",
    "selection": "{type: Random, random: {fraction: '0.5', seed: 7}, minLearners: 2}",
    "aggregation": "{rule: FedAvg, serverOptimizer: {type: Adam, learningRate: '0.1'}}",
    "transport": "{codec: Int8, compression: {type: Zstd, level: 3}}",
    "termination": "{maxRounds: 100, targetMetric: {name: accuracy, atLeast: '0.97'}}",
    "learnerGroups": "[{name: silo-a, replicas: 4, resources: {limits: {nvidia.com/gpu: 1}}, tolerations: "
    "[{key: nvidia.com/gpu, operator: Exists}]}]",
    "controller": "{resources: {limits: {cpu: 4, memory: 8Gi}}, memoryBudget: 6Gi, storage: {size: 50Gi}}",
    "controller.storage": "{existingClaim: digits-controller}",
    "security": "{tls: {mode: Auto}}",
    "privacy": "{secureAggregation: {type: Masks, minContributors: 3}}",
    "parent": "{federation: digits, group: north, ordinal: 0, partition: {index: 2, count: 4}}",
    "output": "{url: 's3://models/digits', versions: All, secretRef: {name: s3}}",
    "tracking": "{mlflow: {url: 'http://mlflow.mlops:5000', experiment: digits}}",
}


def explained(path: str, description: str) -> str:
    """The description of the part of a spec at `path`, with its example if there is one."""
    example = EXAMPLES.get(path)
    return f"{description} For example: {example}".strip() if example else description
