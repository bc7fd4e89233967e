//! A run that behaves like a training loop under torchrun, behind a shell and `tee`.

use adapter_contract::contract::RunRequest;

/// Like torchrun, passes SIGTERM to its worker's whole process group.
const LAUNCHER: &str = "
import os, signal, subprocess, sys
signal.signal(signal.SIGTERM, lambda *_: os.killpg(worker.pid, signal.SIGTERM))
os.environ['TORCHELASTIC_RUN_ID'] = 'none'
worker = subprocess.Popen([sys.executable, '-c', sys.argv[1]], start_new_session=True)
worker.wait()";

/// Never flushes, needs its loader after SIGTERM, and leaves a process behind.
const WORKER: &str = "
import os, signal, subprocess, time
env, stop = os.environ, []
assert env['HOME'] + '/bin:/' in env['PATH'] and env['MASTER_PORT'] == env['PET_MASTER_PORT']
assert env['CAUSEWAY_CPUS'] == env['PYTHON_CPU_COUNT'] == '1' and 'OMP_NUM_THREADS' in env
loader = subprocess.Popen(['cat'], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
subprocess.Popen(['sleep', '1000'], stdout=subprocess.DEVNULL)
signal.signal(signal.SIGTERM, lambda *_: stop.append(1))
print('training')
while not stop: time.sleep(0.01)
time.sleep(0.2)
print(loader.communicate('saved')[0])";

/// The standard output if the run is cancelled after it has begun to print.
pub const LOG: &str = "training\nsaved\n";

pub fn request() -> RunRequest {
    let script = r#"python3 -c "$0" "$1" 2>&1 | tee log; echo next command"#;
    let mut request = super::request(&["sh", "-c", script, LAUNCHER, WORKER]);
    request.env.insert("PATH".to_owned(), "$HOME/bin:$PATH".to_owned());
    request.need.cpu_milli = 1000;
    request
}
