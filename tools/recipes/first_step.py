"""Runs a script in its real trainer until it logs step 1, and writes that step's loss and norm, and the number of steps.

Usage: first_step.py OUTPUT SCRIPT [ARGUMENTS]
"""

import json
import os
import runpy
import sys
from pathlib import Path
from typing import Any

import transformers


def main() -> None:
    output, sys.argv = Path(sys.argv[1]).resolve(), sys.argv[2:]
    train = transformers.Trainer.train

    class Stop(transformers.TrainerCallback):
        def on_log(self, args: Any, state: Any, control: Any, logs: dict[str, float], **_: Any) -> None:
            if "loss" in logs:
                step = {"Loss": float(logs["loss"]), "Norm": float(logs["grad_norm"]), "Steps": state.max_steps}
                output.write_text(json.dumps(step))
                os._exit(0)

    def train_one_step(trainer: Any, *args: Any, **kwargs: Any) -> Any:
        trainer.args.logging_first_step = True
        trainer.add_callback(Stop())
        return train(trainer, *args, **kwargs)

    transformers.Trainer.train = train_one_step
    sys.path[0] = os.path.dirname(os.path.abspath(sys.argv[0]))
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    main()
