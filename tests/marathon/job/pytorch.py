"""Data-parallel training under torchrun. Each rank has its own data and momentum, so every shard is needed."""

import hashlib
from pathlib import Path

import torch
from torch import distributed
from torch.distributed import checkpoint

from loop import RANK, RANKS, train

WIDTH = 64


class Network:
    def __init__(self) -> None:
        torch.manual_seed(0)
        self.layers = torch.randn(2, WIDTH, WIDTH) / WIDTH**0.5
        self.momentum = torch.zeros_like(self.layers)
        self.state = {"layers": self.layers, f"momentum-{RANK}": self.momentum}

    def all_reduce(self, values: list[int]) -> list[int]:
        sums = torch.tensor(values, dtype=torch.int64)
        distributed.all_reduce(sums)
        return list(sums.tolist())

    def step(self, number: int) -> None:
        torch.manual_seed(number * RANKS + RANK)
        batch = torch.randn(32, WIDTH)
        layers = self.layers.detach().requires_grad_()
        prediction = torch.tanh(batch @ layers[0]) @ layers[1]
        torch.nn.functional.mse_loss(prediction, torch.sin(batch)).backward()

        update = self.momentum.mul_(0.9).add_(layers.grad).clone()
        distributed.all_reduce(update)
        self.layers.sub_(update, alpha=0.01 / RANKS)

    def save(self, folder: Path) -> None:
        checkpoint.save(self.state, checkpoint_id=folder)

    def load(self, folder: Path) -> None:
        checkpoint.load(self.state, checkpoint_id=folder)

    def weights(self) -> str:
        return hashlib.sha256(repr([self.layers.tolist(), self.momentum.tolist()]).encode()).hexdigest()


if __name__ == "__main__":
    distributed.init_process_group("gloo")
    train(Network())
    distributed.destroy_process_group()
