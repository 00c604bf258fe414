"""Use the trained model on a site that took no part: python predict.py RUN_FOLDER_OR_MODEL"""

import sys

from learner import build_model, load_data

from metisfl import find_model, read_model
from metisfl_learner.adapters.keras import load_weights

model = build_model()
load_weights(model, read_model(find_model(sys.argv[1])))
x, y = load_data(site=1000)
predicted = model.predict(x, verbose=0).argmax(axis=1)
print(f"{(predicted == y).mean():.0%} of {len(y)} new points are right")
