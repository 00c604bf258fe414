"""What a user would write without this project: python plain.py KIND COMMAND DATA [EPOCHS BATCH_SIZE RATE...]

Tables and images use the network of the project, from `network.py` in the current folder. Texts use TF-IDF and a
logistic regression. Each command imports only what it needs, and nothing of MetisFL.
"""

import pickle
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

MODEL = Path("plain.pickle")


def look(kind: str, data: Path) -> None:
    """The counterpart of `new`: read the table, or the size of each image."""
    if kind == "images":
        from PIL import Image

        print({Image.open(file).size for file in data.glob("*/*")})
    else:
        import pandas as pd

        print(pd.read_csv(data).dtypes)


def read(kind: str, data: Path) -> Any:
    """Return a DataFrame with the column `label`."""
    import pandas as pd

    if kind != "images":
        return pd.read_csv(data)
    files = sorted(data.glob("*/*"))
    return pd.DataFrame({"id": files, "label": [file.parent.name for file in files]})


def inputs_of(kind: str, rows: Any, scaling: Any) -> Any:
    import numpy as np
    import pandas as pd
    import torch

    if kind == "images":
        from PIL import Image

        pixels = np.stack([Image.open(file).convert("RGB").resize((32, 32)) for file in rows.id])
        return torch.from_numpy(pixels).permute(0, 3, 1, 2) / 127.5 - 1
    mean, deviation = scaling
    numbers = ((rows[mean.index] - mean) / deviation).fillna(0)
    return torch.tensor(pd.concat([numbers, pd.get_dummies(rows[["sex", "stage"]])], axis=1).to_numpy("float32"))


def train(kind: str, rows: Any, epochs: int, batch_size: int, rate: float) -> None:
    """Train on four fifths of the rows, and score the rest. With no epochs, a network takes one step."""
    held_out = len(rows) // 5
    classes = sorted(set(rows.label))
    if kind == "texts":
        from sklearn.feature_extraction.text import TfidfVectorizer
        from sklearn.linear_model import LogisticRegression
        from sklearn.pipeline import make_pipeline

        trained = rows[held_out:] if epochs else rows[-batch_size:]
        model = make_pipeline(TfidfVectorizer(sublinear_tf=True), LogisticRegression()).fit(trained.text, trained.label)
        print(model.score(rows.text[:held_out], rows.label[:held_out]))
        MODEL.write_bytes(pickle.dumps((model, classes, None)))
        return

    import network
    import torch

    numbers = rows.select_dtypes("float")
    scaling = numbers.mean(), numbers.std()
    x = inputs_of(kind, rows, scaling)
    y = torch.tensor(rows.label.map(classes.index).to_numpy())
    if kind == "images":
        model = network.build_model(len(classes))
    else:
        model = network.Network([*numbers, *["category=value"] * (x.shape[1] - numbers.shape[1])], len(classes))
    optimizer = torch.optim.Adam(model.parameters(), rate, fused=True)
    for _ in range(epochs or 1):
        batches = (held_out + torch.randperm(len(y) - held_out)).split(batch_size)
        for batch in batches if epochs else batches[:1]:
            optimizer.zero_grad()
            torch.nn.functional.cross_entropy(model(x[batch]), y[batch]).backward()
            optimizer.step()
    print((probabilities_of(kind, model, x[:held_out]).argmax(1) == y[:held_out].numpy()).mean())
    MODEL.write_bytes(pickle.dumps((model, classes, scaling)))


def probabilities_of(kind: str, model: Any, x: Any) -> Any:
    import torch

    model.eval()
    with torch.no_grad():
        return torch.cat([model(batch).softmax(1) for batch in x.split(32 if kind == "images" else 8192)]).numpy()


def predict(kind: str, rows: Any) -> Any:
    """Return the columns that `metisfl predict` writes."""
    import numpy as np

    model, classes, scaling = pickle.loads(MODEL.read_bytes())
    if kind == "texts":
        probabilities = model.predict_proba(rows.text)
    else:
        probabilities = probabilities_of(kind, model, inputs_of(kind, rows, scaling))
    predictions = rows.filter(["id", "label"]).assign(prediction=np.array(classes, object)[probabilities.argmax(1)])
    predictions[classes] = probabilities
    return predictions


def main(kind: str, command: str, data: str, training: Sequence[str]) -> None:
    if command == "new":
        look(kind, Path(data))
        return
    rows = read(kind, Path(data))
    if command == "predict":
        predict(kind, rows).to_csv("plain.csv")
    elif command == "evaluate":
        predictions = predict(kind, rows)
        print(predictions.value_counts(["label", "prediction"]))
    else:
        epochs, batch_size, *rates = training
        for rate in rates:
            train(kind, rows, int(epochs), int(batch_size), float(rate))


if __name__ == "__main__":
    sys.path.insert(0, "")
    main(sys.argv[1], sys.argv[2], sys.argv[3], sys.argv[4:])
