"""Use the trained model: python predict.py MODEL.safetensors TABLE.csv"""

import sys

import torch
from safetensors.torch import load_file

from metisfl import open_model
from metisfl_learner.tables import read_inputs

# For a file in the folder of its run, this imports the code that made it, even if you have edited model.py since.
with open_model(sys.argv[1]) as file:
    from model import build_model

    model = build_model()
model.load_state_dict(load_file(file))
model.eval()

inputs = read_inputs(file, sys.argv[2])
with torch.no_grad():
    benign = model(torch.from_numpy(inputs)).softmax(dim=1)[:, 1]
for row, probability in enumerate(benign[:5], start=1):
    print(f"row {row}: benign with probability {probability:.2f}")
