"""Use the trained model on a site that took no part: python predict.py RUN_FOLDER_OR_MODEL"""

import sys

from metisfl import open_model, read_model
from metisfl_learner.adapters.jax import load_params

# Inside of this block, imports give the code that made the model, even if you have edited it since.
with open_model(sys.argv[1]) as file:
    from learner import initial_params, load_data, metrics

    params = load_params(initial_params(), read_model(file))
    x, y = load_data(site=1000)
    print(f"{metrics(params, x, y)['accuracy']:.0%} of {len(y)} new points are right")
