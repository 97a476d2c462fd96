"""The Ray Train baseline of `make bench-ray`: one step on two nodes, as a job on a running cluster."""

from ray.train import ScalingConfig
from ray.train.torch import TorchConfig, TorchTrainer


def worker() -> None:
    # Imported here so that the driver does not pay for transformers.
    from tiny import first_step

    first_step()


if __name__ == "__main__":
    TorchTrainer(
        worker,
        torch_config=TorchConfig(backend="gloo"),
        scaling_config=ScalingConfig(num_workers=2, placement_strategy="STRICT_SPREAD"),
    ).fit()
