"""Use the trained model on a site that took no part: python predict.py RUN_FOLDER_OR_MODEL"""

import sys

from learner import build_model, load_data

from metisfl import find_model, read_model
from metisfl_learner.adapters.sklearn import load_model

x, y = load_data(site=1000)
model = load_model(build_model(), read_model(find_model(sys.argv[1])), x, classes=[0, 1])
print(f"{model.score(x, y):.0%} of {len(y)} new points are right")
