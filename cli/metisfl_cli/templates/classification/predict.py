"""Use the trained model: python predict.py MODEL.safetensors TABLE.csv"""

import sys

import torch
from learner import build_model
from safetensors.torch import load_file

from metisfl import read_model
from metisfl_learner.tables import read_inputs

if len(sys.argv) != 3:
    sys.exit(__doc__)
# The rows are filled, scaled and encoded as in the training. They need no target column.
# With strict=False, a category that the model does not know is taken as missing, with a warning.
inputs = torch.from_numpy(read_inputs(sys.argv[1], sys.argv[2], parameters={}, strict=False))
classes = read_model(sys.argv[1]).input_names.names("classes")
model = build_model(inputs.shape[1], len(classes))
model.load_state_dict(load_file(sys.argv[1]))
model.eval()
with torch.no_grad():
    for row, probabilities in enumerate(model(inputs).softmax(dim=1), start=1):
        print(f"row {row}: {classes[probabilities.argmax()]} with probability {probabilities.max():.2f}")
