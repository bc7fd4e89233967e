"""Trains a tiny GPT-2 with the Trainer, which resumes from the newest `checkpoint-N` that it finds."""

import hashlib
import re
import sys
from pathlib import Path
from typing import Any

import torch
from transformers import GPT2Config, GPT2LMHeadModel, Trainer, TrainerCallback, TrainingArguments, set_seed
from transformers.trainer_utils import get_last_checkpoint

from moments import SAVE_EVERY, STEPS, reach, write_result

FOLDER = "checkpoints"
BATCH = 4


class Steps(TrainerCallback):  # type: ignore[misc]
    def on_step_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        reach("step", state.global_step + 1)


def hold_save(event: str, arguments: tuple[Any, ...]) -> None:
    """The Trainer writes its state last, after the weights and the optimizer."""
    if event == "open" and arguments[1] == "w":
        found = re.search(r"checkpoint-(\d+)/trainer_state\.json$", str(arguments[0]))
        if found:
            reach("save", int(found[1]))


def main() -> None:
    set_seed(1)
    torch.set_num_threads(1)
    model = GPT2LMHeadModel(GPT2Config(vocab_size=64, n_positions=16, n_embd=32, n_layer=1, n_head=2))
    rows = [{"input_ids": row, "labels": row} for row in torch.randint(64, (STEPS * BATCH, 16))]

    options = TrainingArguments(
        output_dir=FOLDER,
        max_steps=STEPS,
        per_device_train_batch_size=BATCH,
        save_steps=SAVE_EVERY,
        save_total_limit=2,
        use_cpu=True,
        disable_tqdm=True,
        report_to="none",
    )
    Path(FOLDER).mkdir(exist_ok=True)
    sys.addaudithook(hold_save)
    trainer = Trainer(model=model, args=options, train_dataset=rows, callbacks=[Steps()])
    trainer.train(resume_from_checkpoint=get_last_checkpoint(FOLDER))

    weights = b"".join(parameter.detach().numpy().tobytes() for parameter in model.parameters())
    write_result(hashlib.sha256(weights).hexdigest())


if __name__ == "__main__":
    main()
