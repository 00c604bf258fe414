"""Use the trained model: python predict.py RUN_FOLDER_OR_MODEL"""

import sys

import torch
from safetensors.torch import load_file

from metisfl import open_model

# Inside of this block, imports give the code that made the model, even if you have edited it since.
with open_model(sys.argv[1]) as file:
    from network import build_network

    model = build_network()
    model.load_state_dict(load_file(file))
model.eval()
points = [[-0.21, 0.45], [-0.29, -0.41], [0.5, -0.04]]
with torch.no_grad():
    spirals = model(torch.tensor(points)).argmax(dim=1)
for point, spiral in zip(points, spirals.tolist(), strict=True):
    print(f"{point} is on spiral {spiral}")
