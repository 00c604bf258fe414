"""Use the trained model: python predict.py MODEL.safetensors IMAGE_OR_FOLDER..."""

import sys
from pathlib import Path

import torch
from learner import build_model, find_images, load_image
from safetensors.torch import load_file

from metisfl import read_model

if len(sys.argv) < 3:
    sys.exit(__doc__)
classes = read_model(sys.argv[1]).input_names.names("classes")
model = build_model(len(classes))
model.load_state_dict(load_file(sys.argv[1]))
model.eval()
for path in map(Path, sys.argv[2:]):
    for file in find_images(path) if path.is_dir() else [path]:
        with torch.no_grad():
            probability, label = model(load_image(file)[None])[0].softmax(dim=0).max(dim=0)
        print(f"{file}: {classes[label]} with probability {probability:.2f}")
