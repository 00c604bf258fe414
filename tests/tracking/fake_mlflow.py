"""The part of MLflow's REST API that the controller uses. test_real_trackers.py runs against the real server."""

import json
import re
from io import BytesIO
from urllib.parse import parse_qsl, urlsplit

import requests


def response(status: int, body: object = "") -> requests.Response:
    answer = requests.Response()
    answer.status_code = status
    answer.raw = BytesIO((body if isinstance(body, str) else json.dumps(body)).encode())
    return answer


class FakeMlflow(requests.adapters.BaseAdapter):
    """Unlike the real server, it keeps equal points twice, so that tests notice points that are sent again."""

    def __init__(self) -> None:
        self.experiments, self.runs, self.authorization = [], [], None
        self.refusal: requests.Response | None = None
        self.lose_answers_to: set[str] = set()
        """The next request with such a path has its effect, and then fails."""

    def send(self, request: requests.PreparedRequest, **_) -> requests.Response:
        self.authorization = request.headers.get("Authorization")
        if self.refusal is not None:
            return self.refusal
        url = urlsplit(request.url)
        path = url.path.removeprefix("/api/2.0/mlflow/")
        answer = self._answer(path, json.loads(request.body or "null") or dict(parse_qsl(url.query)))
        if path in self.lose_answers_to:
            self.lose_answers_to.remove(path)
            raise requests.ConnectionError("connection reset")
        return answer

    def _answer(self, path, asked) -> requests.Response:
        run, found = self.runs[int(asked["run_id"])] if "run_id" in asked else None, {}
        match path:
            case "experiments/get-by-name" if asked["experiment_name"] not in self.experiments:
                return response(404, {"error_code": "RESOURCE_DOES_NOT_EXIST", "message": "no such name"})
            case "experiments/get-by-name":
                found = {"experiment": {"experiment_id": "1"}}
            case "experiments/create":
                self.experiments.append(asked["name"])
                found = {"experiment_id": "1"}
            case "runs/create":
                data = {"tags": asked["tags"], "params": [], "metrics": []}
                info = {"run_id": str(len(self.runs)), "status": "RUNNING", "experiment_id": "1", "user_id": ""}
                self.runs.append({"info": info, "data": data})
                found = {"run": self.runs[-1]}
            case "runs/search":
                found = {"runs": [each for each in self.runs if each["data"]["tags"][0]["value"] in asked["filter"]]}
            case "runs/update":
                run["info"]["status"] = asked["status"]
            case "metrics/get-history":
                found = {"metrics": [each for each in run["data"]["metrics"] if each["key"] == asked["metric_key"]]}
            case "runs/log-batch":
                for kind, limit in {"metrics": 1000, "params": 100, "tags": 100}.items():
                    entries = asked.get(kind, [])
                    if len(entries) > limit or not all(re.fullmatch(r"[\w./ -]+", each["key"]) for each in entries):
                        return response(400, {"message": "invalid batch"})
                    run["data"][kind] += entries
        return response(200, found)
