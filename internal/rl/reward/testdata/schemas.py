"""Tools with many kinds of type hints and docstrings. As a script, it prints transformers' schemas for them."""

# ruff: noqa: UP006, UP007, UP035, UP045
import enum
import json
from typing import Annotated, Any, Dict, List, Literal, Optional, Union


class Color(enum.Enum):
    RED = "red"
    CODE = 7


class Tools:
    def reset(self):
        pass

    def bare(self):
        """Takes nothing, « vraiment »."""

    def scalars(self, a: int, b: float, /, c: "str", d: bool = True, *, e: Any, f: Annotated[int, "x"] = 1) -> None:
        """A summary.

        A second paragraph,
            with an indented line.

        Args:
            b (float): Documented out of order.
            a: Spans
                lines, and one has
                Note: a colon.

                It also has a blank line.
            c (`str`, *optional*):
                Starts on the next line.
            d: Is followed by
            an unindented line.
            e:No space.
            f: Last.
            unused: Not a parameter.

        Returns:
            Nothing,
              on two lines.

        Raises:
            ValueError: Never.
        """

    def containers(
        self, a: list, b: List[int], c: dict[str, list[float]], d: tuple[int, str], e: Dict, f: tuple
    ) -> list[str]:
        """Containers.

        Args:
            a: A.
            b: B.
            c: C.
            d: D.
            e: E.
            f: F.
        Returns: On the heading's line.
        """

    async def unions(
        self,
        a: Optional[int],
        b: Union[str, int, None],
        c: list[int] | str,
        d: list | tuple,
        e: Literal["x", "y"] | None = None,
        f: Union[Any, int] = 0,
    ) -> int | None:
        """Unions.
        Args:
          a: A.
          b: B.
          c: C.
          d: D.
          e: E.
          f: F.
        Raises:
          KeyError: Before the result.
        Returns:
          A number.
        """

    @staticmethod
    def choices(a: Color, b: Literal[1, "one", True, None], c: str, d: Literal[1, 2], e: str) -> set[int]:
        """Choices.

        Args:
            a: A.
            b: B.
            c: A drink (hot) (Choices: [" tea", "coffee (black)"])
            d: Overridden (choices: [2, 3])
            e: Not at the end (choices: ["x"]), so it is text.

        Returns:
            A type that JSON lacks.
        """


if __name__ == "__main__":
    from transformers.utils import get_json_schema

    names = sorted(name for name in vars(Tools) if name != "reset" and not name.startswith("_"))
    print(json.dumps([get_json_schema(getattr(Tools(), name)) for name in names], ensure_ascii=False))
