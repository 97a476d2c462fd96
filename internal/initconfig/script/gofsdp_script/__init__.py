"""Runs a training script until it calls Trainer.train(), without weights, and saves the job for gofsdp init.

start.py runs the script, or notebook.py the cells that cells.py translates.
devices.py, models.py, guards.py, unsloth.py and axolotl.py patch libraries as the script imports them.
trainers.py stops at train(), where state.py, inspection.py, lora.py, rows.py and rewards.py describe the job.
loop.py then runs the trainer's loop: without weights for steps.py and callbacks.py, and on a narrow model for twin.py.
script.go reads the result.
"""
