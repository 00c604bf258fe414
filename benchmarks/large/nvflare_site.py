"""A site's script for FLARE's Client API. It keeps its model and its optimiser from round to round."""

import nvflare.client as flare

from benchmarks.large import work


def train() -> None:
    flare.init()
    site = int(flare.get_site_name().removeprefix("site-")) - 1
    model = work.Model()
    optimizer = work.adamw(model.parameters())
    while flare.is_running():
        received = flare.receive()
        model.load_state_dict(received.params)
        # FLARE would keep this copy of the model until the update is sent.
        received.params = None
        work.step(model, optimizer, site)
        flare.send(flare.FLModel(params=model.state_dict(), meta={"NUM_STEPS_CURRENT_ROUND": 1}))


if __name__ == "__main__":
    train()
