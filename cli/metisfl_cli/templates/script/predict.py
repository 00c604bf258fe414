"""Use the trained model: python predict.py RUN_FOLDER_OR_MODEL"""

import sys

import torch
from safetensors.torch import load_file
from torch import nn

from metisfl import find_model

# This must be the network that train.py had in the run: another activation function, for example, would give wrong
# results without an error. Importing that file would start a training.
model = nn.Sequential(nn.Linear(2, 64), nn.ReLU(), nn.Linear(64, 64), nn.ReLU(), nn.Linear(64, 3))
model.load_state_dict(load_file(find_model(sys.argv[1])))
model.eval()
points = [[-0.21, 0.45], [-0.29, -0.41], [0.5, -0.04]]
with torch.no_grad():
    spirals = model(torch.tensor(points)).argmax(dim=1)
for point, spiral in zip(points, spirals.tolist(), strict=True):
    print(f"{point} is on spiral {spiral}")
