"""Use the trained model: python predict.py trained TABLE.csv --output predictions.csv"""

import argparse
import sys
from pathlib import Path

import metisfl

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("model", help="the folder of a run, whose result is used, or a safetensors file")
parser.add_argument("table", help="the rows to predict, which need no target column")
parser.add_argument("-o", "--output", help="write a CSV file with the rows' identifiers, instead of printing")
arguments = parser.parse_args()

try:
    # The project's code is only used if the model comes without a copy of its own.
    result = metisfl.predict(
        arguments.model, arguments.table, arguments.output or sys.stdout, project=Path(__file__).parent
    )
except metisfl.PredictionError as error:
    sys.exit(str(error))
if arguments.output:
    print(f"wrote {result.examples} rows to {arguments.output}")
