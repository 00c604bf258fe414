"""An ordinary Flower app that knows nothing of MetisFL: softmax regression in NumPy."""

import numpy as np
from flwr.app import ArrayRecord, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from sklearn.datasets import load_digits

app = ClientApp()


def load_data(context):
    x, y = load_digits(return_X_y=True)
    part = context.node_config["partition-id"]
    parts = context.node_config["num-partitions"]
    x = x[part::parts] / 16
    y = y[part::parts]
    held_out = len(x) // 5
    return (x[held_out:], y[held_out:]), (x[:held_out], y[:held_out])


def probabilities(weights, x):
    powers = np.exp(x @ weights)
    return powers / powers.sum(axis=1, keepdims=True)


@app.train()
def train(message, context):
    (x, y), _ = load_data(context)
    (weights,) = message.content["arrays"].to_numpy_ndarrays()
    size = context.run_config["batch-size"]
    for _ in range(context.run_config["local-epochs"]):
        order = np.random.permutation(len(x))
        for start in range(0, len(x), size):
            batch = order[start : start + size]
            error = probabilities(weights, x[batch]) - np.eye(10)[y[batch]]
            weights = weights - message.content["config"]["lr"] * x[batch].T @ error / len(batch)
    metrics = MetricRecord({"num-examples": len(x)})
    return Message(RecordDict({"arrays": ArrayRecord([weights]), "metrics": metrics}), reply_to=message)


@app.evaluate()
def evaluate(message, context):
    _, (x, y) = load_data(context)
    (weights,) = message.content["arrays"].to_numpy_ndarrays()
    accuracy = np.mean(probabilities(weights, x).argmax(axis=1) == y)
    metrics = MetricRecord({"accuracy": float(accuracy), "num-examples": len(x)})
    return Message(RecordDict({"metrics": metrics}), reply_to=message)
