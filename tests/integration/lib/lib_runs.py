"""Finds the sorted runs in a node's files, whichever release runs on them."""
import contextlib
import glob
import os
import struct

PAGE = 4096


def row_files(data_dir: str, database: int) -> list[str]:
    pattern = "vnodes/*" if database == 0 else f"groups/{database}/rows-*"
    return glob.glob(os.path.join(data_dir, pattern, "data.mdb"))


def run_pages(fd: int) -> int:
    """The rows of the LMDB database "pages". store/lmdb/lmdb_tree.c describes the layout."""
    root, _, _ = max((struct.unpack("3Q", os.pread(fd, 24, meta * PAGE + 128)) for meta in (0, 1)),
                     key=lambda meta: meta[2])
    page = os.pread(fd, PAGE, root * PAGE)
    entries, = struct.unpack_from("H", page, 14)
    _, found, tree = page[entries:].partition(b"\x05\x00pages")
    return struct.unpack_from("Q", tree, 32)[0] if found else 0


def run_bytes(data_dir: str, database: int) -> int:
    """Of database 0, or of shard 0 of another. A file that is just being created or replaced does not count."""
    pages = 0
    for path in row_files(data_dir, database):
        with contextlib.suppress(FileNotFoundError, OverflowError, struct.error), open(path, "rb") as file:
            pages += run_pages(file.fileno())
    return pages * PAGE
