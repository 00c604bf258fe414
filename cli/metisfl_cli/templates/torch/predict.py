"""Use the trained model on a site that took no part: python predict.py RUN_FOLDER_OR_MODEL"""

import sys

import torch
from safetensors.torch import load_file

from metisfl import open_model

# Inside of this block, imports give the code that made the model, even if you have edited it since.
with open_model(sys.argv[1]) as file:
    from learner import build_model, load_data

    model = build_model()
    model.load_state_dict(load_file(file))
    x, y = load_data(site=1000)
    with torch.no_grad():
        predicted = model(x).argmax(dim=1)
    print(f"{(predicted == y).float().mean():.0%} of {len(y)} new points are right")
