"""Runs under the system call filter. The arguments are the numbers of `clone3` and `io_uring_setup`."""

import ctypes
import errno
import mmap
import multiprocessing
import os
import platform
import socket
import sys
import threading

CLONE_FILES = 0x400
CLONE_NEWUSER = 0x1000_0000
ADDR_NO_RANDOMIZE = 0x4_0000
READ_IMPLIES_EXEC = 0x40_0000
X32_GETPID = 0x4000_0000 | 39
# mov eax, 20 (getpid); int 0x80; ret
I386_GETPID = bytes.fromhex("b814000000cd80c3")

libc = ctypes.CDLL(None, use_errno=True)


def error_of(result: int) -> int:
    return ctypes.get_errno() if result == -1 else 0


def check_allowed() -> None:
    # The C library tries `clone3` first.
    thread = threading.Thread()
    thread.start()
    thread.join()
    with multiprocessing.get_context("fork").Pool(1) as pool:
        assert pool.map(abs, [-1]) == [1]

    page = ctypes.create_string_buffer(8)
    assert error_of(libc.mlock(page, 8)) == 0
    assert error_of(libc.process_vm_readv(os.getpid(), None, 0, None, 0, 0)) == 0
    assert error_of(libc.personality(ADDR_NO_RANDOMIZE)) == 0
    assert error_of(libc.unshare(CLONE_FILES)) == 0


def check_refused() -> None:
    assert error_of(libc.unshare(CLONE_NEWUSER)) == errno.EPERM
    assert error_of(libc.socket(socket.AF_ALG, socket.SOCK_SEQPACKET, 0)) == errno.EPERM
    assert error_of(libc.personality(READ_IMPLIES_EXEC)) == errno.ENOSYS

    for number in sys.argv[1:]:
        assert error_of(libc.syscall(int(number), 0, 0)) == errno.ENOSYS, number


def check_other_abis() -> None:
    assert error_of(libc.syscall(X32_GETPID)) == errno.ENOSYS

    code = mmap.mmap(-1, mmap.PAGESIZE, mmap.MAP_PRIVATE, mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC)
    code.write(I386_GETPID)
    if os.fork() == 0:
        ctypes.CFUNCTYPE(ctypes.c_int)(ctypes.addressof(ctypes.c_char.from_buffer(code)))()
        os._exit(0)
    assert os.WIFSIGNALED(os.wait()[1])


check_allowed()
check_refused()
if platform.machine() == "x86_64":
    check_other_abis()
print("filtered")
