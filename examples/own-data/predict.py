"""Use the trained model: python predict.py MODEL.safetensors TABLE.csv"""

import sys

import torch
from model import build_model
from safetensors.torch import load_file

from metisfl_learner.tables import read_inputs

model = build_model()
model.load_state_dict(load_file(sys.argv[1]))
model.eval()

inputs = read_inputs(sys.argv[1], sys.argv[2])
with torch.no_grad():
    benign = model(torch.from_numpy(inputs)).softmax(dim=1)[:, 1]
for row, probability in enumerate(benign[:5], start=1):
    print(f"row {row}: benign with probability {probability:.2f}")
