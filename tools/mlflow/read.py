"""Print the runs of an experiment as JSON, as MLflow's own client reads them: read.py EXPERIMENT."""

import json
import sys
import tempfile
from pathlib import Path

from mlflow import MlflowClient


def main() -> None:
    """Print the runs, oldest first."""
    client = MlflowClient()
    experiment = client.get_experiment_by_name(sys.argv[1])
    runs = []
    for run in client.search_runs([experiment.experiment_id], order_by=["start_time"]):
        run_id = run.info.run_id
        history = {key: sorted(client.get_metric_history(run_id, key), key=lambda m: (m.step, m.timestamp)) for key in run.data.metrics}
        with tempfile.TemporaryDirectory() as directory:
            files = {f.path: Path(client.download_artifacts(run_id, f.path, directory)).read_text() for f in client.list_artifacts(run_id)}
        runs.append(
            {
                "name": run.info.run_name,
                "status": run.info.status,
                "params": run.data.params,
                "tags": run.data.tags,
                "metrics": {key: [f"{m.step}:{m.value:.6g}" for m in points] for key, points in history.items()},
                "files": files,
            }
        )
    json.dump(runs, sys.stdout)


if __name__ == "__main__":
    main()
