"""Write the Parquet, Arrow and CSV fixtures of internal/data/rows, with the rows that pyarrow reads from them.

Usage: make.py internal/data/rows/testdata
"""

import csv
import datetime as dt
import io
import json
import math
import random
import sys
import uuid
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq


def plain(value: Any, kind: pa.DataType, in_struct: bool = False) -> Any:
    """Return one of pyarrow's values as a JSON value, with Python's str for the types that JSON lacks."""
    if value is None:
        return None
    if isinstance(kind, pa.JsonType):
        return json.loads(value)
    if pa.types.is_map(kind):
        return {str(k): plain(v, kind.item_type, in_struct) for k, v in value}
    if isinstance(value, list):
        return [plain(v, kind.value_type, in_struct) for v in value]
    if isinstance(value, dict):
        return {field.name: plain(value[field.name], field.type, True) for field in kind}
    if isinstance(value, bytes):
        try:
            return value.decode()
        except UnicodeDecodeError:
            assert in_struct
    if isinstance(value, int | str) or (isinstance(value, float) and math.isfinite(value)):
        return value
    return str(value)


def write_expected(path: Path, table: pa.Table) -> None:
    """Write the table's rows, which must equal those of any earlier file of the same group."""
    rows = [{field.name: plain(row[field.name], field.type) for field in table.schema} for row in table.to_pylist()]
    text = "".join(json.dumps(row, ensure_ascii=False, separators=(",", ":")) + "\n" for row in rows)
    expected = path.with_name(path.name.split(".")[0] + ".jsonl")
    assert not expected.exists() or expected.read_text() == text, path
    expected.write_text(text)


def write_parquet(path: Path, table: pa.Table, **options: Any) -> None:
    pq.write_table(table, path, write_statistics=False, **options)
    write_expected(path, pq.read_table(path))


def write_arrow(path: Path, table: pa.Table, batch: int, **options: Any) -> None:
    is_file = path.suffix == ".feather"
    with (pa.ipc.new_file if is_file else pa.ipc.new_stream)(path, table.schema, options=pa.ipc.IpcWriteOptions(**options)) as w:
        w.write_table(table, max_chunksize=batch)
    write_expected(path, (pa.ipc.open_file if is_file else pa.ipc.open_stream)(path).read_all())


def typed_table() -> pa.Table:
    """Return a column of each type that both formats have."""
    moments = [dt.datetime(2024, 3, 1, 9, 30), dt.datetime(1969, 7, 20, 20, 17, 40, 500000), dt.datetime(1890, 1, 1)]
    days = [dt.date(2024, 3, 1), dt.date(1, 1, 1), dt.date(9999, 12, 31)]
    times = [dt.time(9, 30), dt.time(0, 0, 0, 1000), dt.time(23, 59, 59, 999000)]
    spans = [dt.timedelta(seconds=61), dt.timedelta(milliseconds=-1), dt.timedelta(days=2, hours=10)]
    record = pa.struct(
        {
            "day": pa.date32(),
            "at": pa.list_(pa.timestamp("ms", "Asia/Tokyo")),
            "took": pa.map_(pa.date32(), pa.duration("s")),
            "price": pa.decimal128(4, 2),
            "blob": pa.binary(),
        }
    )
    full = {"day": days[0], "at": [moments[0], None], "took": [(days[0], spans[0])], "price": Decimal("1.50"), "blob": b"\x89'\n"}
    columns: dict[str, tuple[pa.DataType, list[Any]]] = {
        "text": (pa.string(), ['é "q"\n\x01', "", "<&>\u2028"]),
        "large": (pa.large_string(), ["a", "b", "a"]),
        "nothing": (pa.null(), [None] * 3),
        "flag": (pa.bool_(), [True, False, True]),
        "int8": (pa.int8(), [-128, 0, 127]),
        "int64": (pa.int64(), [-(2**63), 0, 2**63 - 1]),
        "uint8": (pa.uint8(), [0, 128, 255]),
        "uint32": (pa.uint32(), [0, 3 * 10**9, 2**32 - 1]),
        "uint64": (pa.uint64(), [0, 2**63, 2**64 - 1]),
        "half": (pa.float16(), [1.0, -6e-8, math.inf]),
        "single": (pa.float32(), [4.0, 0.1, -0.0]),
        "double": (pa.float64(), [1e16, 0.00001, 123456.789]),
        "special": (pa.float64(), [math.nan, math.inf, -math.inf]),
        "price": (pa.decimal128(6, 2), [Decimal("19.90"), Decimal("-0.05"), Decimal(0)]),
        "tiny": (pa.decimal128(18, 9), [Decimal("1e-9"), Decimal("0.000001"), Decimal(0)]),
        "huge": (pa.decimal256(60, 0), [Decimal(10**59), Decimal(-(10**59)), Decimal(-128)]),
        "day": (pa.date32(), days),
        "day64": (pa.date64(), days),
        "time_ms": (pa.time32("ms"), times),
        "time_us": (pa.time64("us"), times),
        "time_ns": (pa.time64("ns"), times),
        "at_s": (pa.timestamp("s"), moments),
        "at_ms": (pa.timestamp("ms"), moments),
        "at_ns": (pa.timestamp("ns"), moments),
        "utc": (pa.timestamp("us", "UTC"), moments),
        "berlin": (pa.timestamp("us", "Europe/Berlin"), moments),
        "offset": (pa.timestamp("us", "-03:30"), moments),
        "took": (pa.duration("ms"), spans),
        "id": (pa.uuid(), [uuid.UUID(int=n).bytes for n in (0, 2**127 + 255, 3**80)]),
        "utf8_bytes": (pa.binary(), [b"a", "é".encode(), b""]),
        "fixed": (pa.binary(2), [b"ab", b"cd", b"ab"]),
        "json": (pa.json_(), ['{"b":1,"a":[null,2.0]}', '"s"', "[]"]),
        "category": (pa.dictionary(pa.int8(), pa.string()), ["x", "y", "x"]),
        "lists": (pa.list_(pa.list_(pa.int32())), [[[1, None], [], None], [], [[2]]]),
        "pair": (pa.list_(pa.float32(), 2), [[1, 2], [0.5, None], [3, 4]]),
        "by_number": (pa.map_(pa.int32(), pa.string()), [[(2, "b"), (1, "a")], [], [(-1, None)]]),
        "by_name": (pa.map_(pa.string(), pa.list_(pa.string())), [[("z", ["a"]), ("a", [])], [("k", None)], []]),
        "record": (record, [full, {}, {"at": [], "took": []}]),
    }
    return pa.table({name: pa.array([*values, None], kind) for name, (kind, values) in columns.items()})


def random_table(rows: int) -> pa.Table:
    """Return runs, nulls and nesting, for several pages and delta blocks."""
    rng = random.Random(0)

    def maybe(value: Any) -> Any:
        return None if rng.random() < 0.15 else value

    def word() -> str:
        return "pre" * rng.randrange(3) + str(rng.randrange(40))

    def message() -> Any:
        return maybe({"role": maybe(word()), "ids": maybe([maybe(rng.randrange(9)) for _ in range(rng.randrange(3))])})

    makers: dict[str, tuple[pa.DataType, Callable[[int], Any]]] = {
        "word": (pa.string(), lambda _: maybe(word())),
        "run": (pa.string(), lambda i: None if i < 140 else "r"),
        "small": (pa.int32(), lambda i: rng.choice([i, i, -(2**31), 2**31 - 1])),
        "big": (pa.int64(), lambda i: maybe(rng.getrandbits(64) - 2**63 if i < 20 else i)),
        "x": (pa.float64(), lambda _: maybe(rng.randrange(99) / 4)),
        "flag": (pa.bool_(), lambda i: maybe(i > 99 or rng.random() < 0.5)),
        "code": (pa.binary(2), lambda _: b"%02d" % rng.randrange(20)),
        "chat": (
            pa.list_(pa.struct({"role": pa.string(), "ids": pa.list_(pa.int8())})),
            lambda _: maybe([message() for _ in range(rng.randrange(3))]),
        ),
    }
    schema = pa.schema(pa.field(name, kind, nullable=name != "small") for name, (kind, _) in makers.items())
    return pa.table({name: [make(i) for i in range(rows)] for name, (_, make) in makers.items()}, schema)


def write_tables(out: Path) -> None:
    """Write files named GROUP.VARIANT.EXTENSION, whose rows are in GROUP.jsonl."""
    table = typed_table()
    write_parquet(out / "types.default.parquet", table)
    write_parquet(out / "types.v2.parquet", table, data_page_version="2.0", use_dictionary=False, store_decimal_as_integer=True)
    write_arrow(out / "types.stream.arrow", table, 4)
    write_arrow(out / "types.zstd.feather", table, 4, compression="zstd")
    write_parquet(out / "bare.no-arrow-schema.parquet", table.select(["berlin", "took", "id", "json"]), store_schema=False)
    write_parquet(out / "spark.int96.parquet", table.select(["at_ms", "utc"]), use_deprecated_int96_timestamps=True)

    table = random_table(200)
    small_pages = {"data_page_size": 64, "write_batch_size": 50, "row_group_size": 150, "dictionary_pagesize_limit": 200}
    write_parquet(out / "random.pages.parquet", table, compression="none", write_page_checksum=True, **small_pages)
    write_parquet(out / "random.v2.parquet", table, compression="zstd", data_page_version="2.0", **small_pages)
    codecs = dict(zip(["word", "run", "small", "big"], ["gzip", "brotli", "lz4", "snappy"], strict=True))
    delta = {"small": "DELTA_BINARY_PACKED", "big": "DELTA_BINARY_PACKED", "run": "DELTA_LENGTH_BYTE_ARRAY", "flag": "RLE"}
    delta |= {"word": "DELTA_BYTE_ARRAY", "code": "DELTA_BYTE_ARRAY", "x": "BYTE_STREAM_SPLIT"}
    write_parquet(out / "random.delta.parquet", table, compression=codecs, use_dictionary=False, column_encoding=delta)
    write_arrow(out / "random.lz4.feather", table, 150, compression="lz4")

    words = ["a", None, "longer than twelve bytes", "a"]
    encoded = {
        "view": pa.array(words, pa.string_view()),
        "runs": pa.RunEndEncodedArray.from_arrays([3, 4], ["x", None]),
        "category": pa.chunked_array([pa.DictionaryArray.from_arrays([0, n], ["a", "b", "c"][: n + 1]) for n in (1, 2)]),
        "list_view": pa.array([[1], None, [], [2, 3]], pa.large_list_view(pa.int8())),
        "categories": pa.array([[w] for w in words], pa.list_(pa.dictionary(pa.int8(), pa.string()))),
        "scaled": pa.array([Decimal("12e2"), Decimal(0), None, Decimal("-1e2")], pa.decimal32(3, -2)),
        "text": words,
    }
    write_arrow(out / "encoded.replaced.arrow", pa.table(encoded), 2)
    write_arrow(out / "encoded.deltas.feather", pa.table(encoded), 2, emit_dictionary_deltas=True)


def write_unreadable(out: Path) -> None:
    """Write files whose column text is "Q", beside columns that cannot be read."""
    odd = {"image": [b"\x89PNG"], "far": pa.array([2**30], pa.date32()), "zone": pa.array([0], pa.timestamp("s", "No/Where"))}
    odd["json"] = pa.array(["{"], pa.json_())
    pq.write_table(pa.table(odd | {"text": ["Q"]}), out / "odd.parquet")
    odd["union"] = pa.UnionArray.from_dense(pa.array([0], pa.int8()), pa.array([0], pa.int32()), [pa.array(["a"])])
    odd["interval"] = pa.array([pa.MonthDayNano([1, 2, 3])])
    table = pa.table(odd | {"text": ["Q"]})
    with pa.ipc.new_stream(out / "odd.arrow", table.schema) as writer:
        writer.write_table(table)

    n = 10**8
    table = pa.table({"nulls": pa.ListArray.from_arrays([0, n], pa.nulls(n)), "blank": [" " * n], "text": ["Q"]})
    pq.write_table(table, out / "huge.parquet", compression="brotli", write_statistics=False)
    with pa.ipc.new_stream(out / "huge.arrow", table.schema, options=pa.ipc.IpcWriteOptions(compression="zstd")) as writer:
        writer.write_table(table)


def write_csv_cases(path: Path) -> None:
    """Write files of random cells on which the csv module and pyarrow agree, with their rows."""
    rng = random.Random(0)

    def cell() -> str:
        def some(pieces: list[str]) -> str:
            return "".join(rng.choices(pieces, k=rng.randrange(4)))

        unquoted = "a" + some(['"', '""', " ", "é", "\\", "'", "\0"])
        quoted = '"q' + some(['""', ",", "\n", "\r\n", "\r", " ", "\\"]) + '"'
        return rng.choice([unquoted, quoted, " " + unquoted, '"q"' + unquoted])

    with path.open("w") as file:
        for _ in range(100):
            ending = rng.choice(["\n", "\r\n", "\r", "\r\r\n"])
            text = ending.join(["text,n", *(f"{cell()},{cell()}" for _ in range(2))]) + rng.choice(["", ending])
            rows = list(csv.DictReader(io.StringIO(text, newline="")))
            options = pyarrow.csv.ParseOptions(newlines_in_values=True)
            assert rows == pyarrow.csv.read_csv(io.BytesIO(text.encode()), parse_options=options).to_pylist(), text
            print(json.dumps({"file": text, "rows": rows}, ensure_ascii=False), file=file)


def main() -> None:
    out = Path(sys.argv[1])
    (out / "tables").mkdir(parents=True, exist_ok=True)
    for old in (out / "tables").iterdir():
        old.unlink()
    write_tables(out / "tables")
    write_unreadable(out)
    write_csv_cases(out / "csv.jsonl")


if __name__ == "__main__":
    main()
