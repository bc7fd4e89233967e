//! The system calls that a filtered run may make, by their names in the kernel.
//!
//! The selection follows the defaults of Docker and podman for a container without added capabilities. It adds what
//! computing needs and they withhold: see [`COMPUTING`]. `filter` has the rules that depend on arguments.

/// Calls that both architectures have, by topic.
pub(super) const ALLOWED: &[&str] =
    &[FILES, EVENTS, MEMORY, PROCESSES, IDENTITY, SIGNALS, TIME, IPC, SOCKETS, COMPUTING];

const FILES: &str = "
    cachestat chdir chroot close close_range copy_file_range dup dup3 faccessat faccessat2 fadvise64 fallocate fchdir
    fchmod fchmodat fchmodat2 fchown fchownat fcntl fdatasync fgetxattr flistxattr flock fremovexattr fsetxattr fstat
    fstatfs fsync ftruncate getcwd getdents64 getxattr ioctl lgetxattr linkat listxattr llistxattr lremovexattr lseek
    lsetxattr mkdirat mknodat name_to_handle_at newfstatat openat openat2 pipe2 pread64 preadv preadv2 pwrite64 pwritev
    pwritev2 read readahead readlinkat readv removexattr renameat renameat2 sendfile setxattr splice statfs statx
    symlinkat sync sync_file_range syncfs tee truncate umask unlinkat utimensat vmsplice write writev";

const EVENTS: &str = "
    epoll_create1 epoll_ctl epoll_pwait epoll_pwait2 eventfd2 inotify_add_watch inotify_init1 inotify_rm_watch io_cancel
    io_destroy io_getevents io_pgetevents io_setup io_submit ppoll pselect6";

const MEMORY: &str = "
    brk madvise map_shadow_stack membarrier memfd_create memfd_secret mincore mlock mlock2 mlockall mmap mprotect mremap
    mseal msync munlock munlockall munmap pkey_alloc pkey_free pkey_mprotect remap_file_pages";

const PROCESSES: &str = "
    clone execve execveat exit exit_group futex futex_requeue futex_wait futex_waitv futex_wake get_robust_list getcpu
    getpgid getpid getppid getpriority getrandom getrlimit getrusage getsid gettid ioprio_get ioprio_set
    landlock_add_rule landlock_create_ruleset landlock_restrict_self pidfd_open prctl prlimit64 process_mrelease
    restart_syscall rseq sched_get_priority_max sched_get_priority_min sched_getaffinity sched_getattr sched_getparam
    sched_getscheduler sched_rr_get_interval sched_setaffinity sched_setattr sched_setparam sched_setscheduler
    sched_yield seccomp set_robust_list set_tid_address setpgid setpriority setrlimit setsid sysinfo times uname unshare
    wait4 waitid";

const IDENTITY: &str = "
    capget capset getegid geteuid getgid getgroups getresgid getresuid getuid setfsgid setfsuid setgid setgroups
    setregid setresgid setresuid setreuid setuid";

const SIGNALS: &str = "
    kill pidfd_send_signal rt_sigaction rt_sigpending rt_sigprocmask rt_sigqueueinfo rt_sigreturn rt_sigsuspend
    rt_sigtimedwait rt_tgsigqueueinfo sigaltstack signalfd4 tgkill tkill";

/// Without a capability, the first two only read the clock's state.
const TIME: &str = "
    adjtimex clock_adjtime clock_getres clock_gettime clock_nanosleep getitimer gettimeofday nanosleep setitimer
    timer_create timer_delete timer_getoverrun timer_gettime timer_settime timerfd_create timerfd_gettime
    timerfd_settime";

const IPC: &str = "
    mq_getsetattr mq_notify mq_open mq_timedreceive mq_timedsend mq_unlink msgctl msgget msgrcv msgsnd semctl semget
    semop semtimedop shmat shmctl shmdt shmget";

const SOCKETS: &str = "
    accept accept4 bind connect getpeername getsockname getsockopt listen recvfrom recvmmsg recvmsg sendmmsg sendmsg
    sendto setsockopt shutdown socket socketpair";

/// NUMA placement; MPI's copies between ranks; GPU memory that processes share; debuggers and profilers. The kernel
/// still confines each to the run's own processes, and `perf_event_open` to what `kernel.perf_event_paranoid` allows.
const COMPUTING: &str = "
    get_mempolicy mbind migrate_pages move_pages set_mempolicy set_mempolicy_home_node
    process_madvise process_vm_readv process_vm_writev
    kcmp pidfd_getfd
    perf_event_open ptrace";

/// Calls that only x86-64 has, most of them older forms of those above.
pub(super) const ALLOWED_ON_X86_64: &str = "
    access alarm arch_prctl chmod chown creat dup2 epoll_create epoll_wait eventfd fork futimesat get_thread_area
    getdents getpgrp inotify_init lchown link lstat mkdir mknod open pause pipe poll readlink rename rmdir select
    set_thread_area signalfd stat symlink time unlink uretprobe utime utimes vfork";

/// Calls for which programs expect "not permitted". Any other call that is not allowed appears not to exist.
pub(super) const NOT_PERMITTED: &str = "
    acct add_key bpf clock_settime delete_module fanotify_init finit_module init_module kexec_file_load kexec_load
    keyctl mount open_by_handle_at pivot_root quotactl reboot request_key setdomainname sethostname setns settimeofday
    swapoff swapon syslog umount2 userfaultfd vhangup";
