"""Finds the sorted runs in a node's files, whichever release runs on them."""
import contextlib
import glob
import hashlib
import os
import struct

from lib import PROTOCOL_GUARD

PAGE = 4096


def padded(start: bytes, size: int) -> bytes:
    """A value that follows from its start, and that compression cannot shrink."""
    return start + hashlib.shake_128(start).digest(size - len(start))


def row_files(data_dir: str, database: int) -> list[str]:
    pattern = "vnodes/*" if database == 0 else f"groups/{database}/rows-*"
    return [file for file in glob.glob(os.path.join(data_dir, pattern, "data.mdb"))
            if f"vnodes/{PROTOCOL_GUARD}/" not in file]


def find_tree(fd: int, name: bytes) -> tuple[int, ...]:
    """The depth, rows and root of an LMDB database, or zeros. store/lmdb/lmdb_tree.c describes the layout."""
    root, _, _ = max((struct.unpack("3Q", os.pread(fd, 24, meta * PAGE + 128)) for meta in (0, 1)),
                     key=lambda meta: meta[2])
    page = os.pread(fd, PAGE, root * PAGE)
    entries, = struct.unpack_from("H", page, 14)
    _, found, tree = page[entries:].partition(struct.pack("H", len(name)) + name)
    return struct.unpack_from("6xH24x2Q", tree) if found else (0, 0, 0)


def run_pages(fd: int) -> int:
    return find_tree(fd, b"pages")[1] + find_tree(fd, b"value_pages")[1]


def conversion(fd: int) -> str:
    """How much of the data table is in runs: "none", "part" or "all". The last row of "ranges" has the table's
    boundary (store/runs/runs_format.h)."""
    depth, _, number = find_tree(fd, b"ranges")
    if depth == 0:
        return "none"
    for _ in range(depth):
        page = os.pread(fd, PAGE, number * PAGE)
        offsets_end, = struct.unpack_from("H", page, 12)
        last, = struct.unpack_from("H", page, offsets_end - 2)
        number = int.from_bytes(page[last:last + 6], "little")
    # Skip the entry's head, its key and the state's head. Each varint ends with a byte below 128.
    complete, runs, _, _, _, boundary = [byte for byte in page[last + 8 + 1 + 25:] if byte < 128][:6]
    return "all" if complete else "part" if runs and boundary else "none"


def conversions(data_dir: str, database: int) -> set[str]:
    """The stages of the files that have runs. A file that is just being written may be misread, so poll."""
    stages = set()
    for path in row_files(data_dir, database):
        with contextlib.suppress(OSError, OverflowError, ValueError, struct.error), open(path, "rb") as file:
            stages.add(conversion(file.fileno()))
    return stages - {"none"}


def run_bytes(data_dir: str, database: int) -> int:
    """Of database 0, or of shard 0 of another. A file that is just being created or replaced does not count."""
    pages = 0
    for path in row_files(data_dir, database):
        with contextlib.suppress(FileNotFoundError, OverflowError, struct.error), open(path, "rb") as file:
            pages += run_pages(file.fileno())
    return pages * PAGE
