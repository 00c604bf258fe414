"""Use the trained model on a site that took no part: python predict.py RUN_FOLDER_OR_MODEL"""

import sys

from learner import initial_params, load_data, metrics

from metisfl import find_model, read_model
from metisfl_learner.adapters.jax import load_params

params = load_params(initial_params(), read_model(find_model(sys.argv[1])))
x, y = load_data(site=1000)
print(f"{metrics(params, x, y)['accuracy']:.0%} of {len(y)} new points are right")
