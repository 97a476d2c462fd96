import random


class Counter:
    def reset(self, **row: object) -> None:
        self.count = 0

    def f(self) -> str:
        """Counts."""
        self.count += random.randrange(1, 3)  # so that a group's rewards differ
        return str(self.count)

    def get_reward(self) -> float:
        return self.count
