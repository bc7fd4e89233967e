"""What the metadata of crates and npm packages does not reveal. Review these tables when collect.py asks for it."""

from __future__ import annotations

from typing import NamedTuple


class Library(NamedTuple):
    """A C or C++ library whose source is inside a crate. The paths are relative to the crate."""

    name: str
    license: str
    license_files: tuple[str, ...]
    # A file, and a pattern whose groups are the parts of the version.
    version: tuple[str, str]
    # The vendor and product under which vulnerability databases list the library.
    cpe: str | None = None


def defines(prefix: str, *parts: str) -> str:
    """Returns a pattern for consecutive macros, such as `#define LZ4_VERSION_MAJOR 1`."""
    return ".*?".join(rf"#define {prefix}_{part} +(\d+)" for part in parts)


# Every linked crate with a `links` key must be here. An empty list means that the files in the crate's top folder
# cover it, or that it has no native code.
NATIVE: dict[str, list[Library]] = {
    "aws-lc-rs": [],
    "aws-lc-sys": [
        Library(
            "aws-lc",
            "Apache-2.0 AND ISC AND MIT AND BSD-3-Clause",
            ("aws-lc/LICENSE", "aws-lc/third_party/fiat/LICENSE"),
            ("aws-lc/include/openssl/base.h", r'#define AWSLC_VERSION_NUMBER_STRING "(.+?)"'),
        )
    ],
    "k8s-openapi": [],
    "libmimalloc-sys": [
        Library(
            "mimalloc",
            "MIT",
            ("mimalloc/LICENSE",),
            ("mimalloc/include/mimalloc.h", r"#define MI_MALLOC_VERSION (\d+)(\d\d)(\d\d)"),
        )
    ],
    "librocksdb-sys": [
        # RocksDB also offers GPL-2.0. Causeway uses it under the Apache licence.
        Library(
            "rocksdb",
            "Apache-2.0 AND BSD-3-Clause",
            ("rocksdb/LICENSE.Apache", "rocksdb/LICENSE.leveldb"),
            ("rocksdb/include/rocksdb/version.h", defines("ROCKSDB", "MAJOR", "MINOR", "PATCH")),
        ),
        Library(
            "snappy",
            "BSD-3-Clause",
            ("snappy/COPYING",),
            ("snappy/CMakeLists.txt", r"project\(Snappy VERSION (\S+)"),
            "google:snappy",
        ),
        Library(
            "xxhash",
            "BSD-2-Clause",
            ("rocksdb/util/xxhash.h",),
            ("rocksdb/util/xxhash.h", defines("XXH_VERSION", "MAJOR", "MINOR", "RELEASE")),
        ),
    ],
    "libz-sys": [
        Library(
            "zlib", "Zlib", ("src/zlib/LICENSE",), ("src/zlib/zlib.h", r'#define ZLIB_VERSION "(.+?)"'), "zlib:zlib"
        )
    ],
    "lz4-sys": [
        Library(
            "lz4",
            "BSD-2-Clause",
            ("liblz4/lib/LICENSE",),
            ("liblz4/lib/lz4.h", defines("LZ4_VERSION", "MAJOR", "MINOR", "RELEASE")),
            "lz4_project:lz4",
        )
    ],
    "ring": [],
    "zstd-sys": [
        Library(
            "zstd",
            "BSD-3-Clause",
            ("zstd/LICENSE",),
            ("zstd/lib/zstd.h", defines("ZSTD_VERSION", "MAJOR", "MINOR", "RELEASE")),
            "facebook:zstandard",
        )
    ],
}

# Packages that declare a licence but are published without its text. Each gets the standard text of the licence under
# which it is listed, with its authors and the copyright lines of its sources. A key is a pattern of names.
WITHOUT_TEXT: dict[str, str] = {
    "@ant-design/icons-svg": "MIT",
    "age": "Apache-2.0",
    "age-core": "Apache-2.0",
    "base256emoji": "MIT",
    "base45": "MIT",
    "bollard-stubs": "Apache-2.0",
    "cel": "MIT",
    "const-str": "MIT",
    "cookie-factory": "MIT",
    "eventsource-stream": "Apache-2.0",
    "fluent-langneg": "Apache-2.0",
    "futures-bounded": "MIT",
    "governor": "MIT",
    "if-watch": "Apache-2.0",
    "instant-xml": "Apache-2.0",
    "intl_pluralrules": "Apache-2.0",
    "io_tee": "Apache-2.0",
    "is-mobile": "MIT",
    "kube": "Apache-2.0",
    "kube-*": "Apache-2.0",
    "libmimalloc-sys": "MIT",
    "libp2p": "MIT",
    "libp2p-*": "MIT",
    "librocksdb-sys": "Apache-2.0",
    "mimalloc": "MIT",
    "multistream-select": "MIT",
    "openraft": "Apache-2.0",
    "openraft-*": "Apache-2.0",
    "prost-codec": "MIT",
    "russh": "Apache-2.0",
    "russh-*": "Apache-2.0",
    "rw-stream-sink": "MIT",
    "tonic-prost": "MIT",
    "winapi-x86_64-pc-windows-gnu": "Apache-2.0",
    "yamux": "Apache-2.0",
    "yasna": "Apache-2.0",
}

# The portal's development dependencies that put some of their own code into the bundle.
BUNDLERS = ("rolldown", "vite")
