"""Use the trained model: python predict.py trained TABLE.csv --output predictions.csv"""

import argparse
import sys

import torch
from learner import build_model
from safetensors.torch import load_file

from metisfl import find_model
from metisfl_learner.tables import read_new_rows

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("model", help="the folder of a run, whose best version is used, or a safetensors file")
parser.add_argument("table", help="the rows to predict, which need no target column")
parser.add_argument("-o", "--output", help="write a CSV file with the rows' identifiers, instead of printing")
arguments = parser.parse_args()

try:
    file = find_model(arguments.model)
    # The rows are filled, scaled and encoded as in the training. `parameters` say how the file is written.
    # With strict=False, a category that the model does not know is taken as missing, with a warning.
    rows = read_new_rows(file, arguments.table, parameters={}, strict=False)
except (OSError, ValueError) as error:
    sys.exit(str(error))
print(f"using {file}", file=sys.stderr)
model = build_model(rows)
model.load_state_dict(load_file(file))
model.eval()
with torch.no_grad():
    outputs = model(torch.from_numpy(rows.x))

if rows.classes:
    probabilities = outputs.softmax(dim=1).numpy()
    labels = [rows.classes[index] for index in probabilities.argmax(axis=1)]
    columns = {"prediction": labels}
    for index, name in enumerate(rows.classes):
        columns[f"probability of {name}"] = probabilities[:, index]
    texts = [f"{label} with probability {each.max():.2f}" for label, each in zip(labels, probabilities, strict=True)]
else:
    columns = {"prediction": outputs.numpy()}
    texts = [f"{value:.6g}" for value in outputs.tolist()]

if arguments.output:
    rows.write_csv(arguments.output, columns)
    print(f"wrote {len(texts)} rows to {arguments.output}")
else:
    for number, text in zip(rows.numbers, texts, strict=True):
        print(f"row {number}: {text}")
