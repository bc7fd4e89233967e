//! The pseudo-terminals of sessions.

use russh::Pty;
use rustix::fs::{Mode, OFlags};
use rustix::pty::OpenptFlags;
use rustix::termios::{self, InputModes, LocalModes, OptionalActions, OutputModes, SpecialCodeIndex, Termios, Winsize};
use std::io;
use std::os::fd::OwnedFd;

/// What a client sends for a control character that is turned off.
const DISABLED: u32 = 255;

/// The terminal that a client asks for.
#[derive(Debug, Clone, Default)]
pub(crate) struct Terminal {
    /// The value of `TERM`.
    pub name: String,
    pub columns: u16,
    pub rows: u16,
    /// The modes of the client's own terminal (RFC 4254, section 8).
    pub modes: Vec<(Pty, u32)>,
}

/// An open pseudo-terminal.
pub(crate) struct Pair {
    /// It does not block.
    pub master: OwnedFd,
    pub slave: OwnedFd,
    pub path: String,
}

impl Terminal {
    pub fn open(&self) -> io::Result<Pair> {
        let master = rustix::pty::openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
        rustix::pty::unlockpt(&master)?;
        rustix::fs::fcntl_setfl(&master, OFlags::NONBLOCK)?;

        let path = rustix::pty::ptsname(&master, Vec::new())?.to_string_lossy().into_owned();
        let slave = rustix::fs::open(path.as_str(), OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty())?;
        resize(&master, self.columns, self.rows);

        // Without IUTF8, a backspace erases one byte of a character. `exec` and the portal send no modes.
        let mut settings = termios::tcgetattr(&slave)?;
        settings.input_modes.insert(InputModes::IUTF8);
        for (mode, value) in &self.modes {
            apply(&mut settings, *mode, *value);
        }
        termios::tcsetattr(&slave, OptionalActions::Now, &settings)?;

        Ok(Pair { master, slave, path })
    }
}

pub(crate) fn resize(master: &OwnedFd, columns: u16, rows: u16) {
    let _ = termios::tcsetwinsize(master, Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 });
}

/// Applies one mode. Those of serial lines, and those that Linux lacks, are ignored.
fn apply(settings: &mut Termios, mode: Pty, value: u32) {
    if let Some(index) = character(mode) {
        settings.special_codes[index] = if value == DISABLED { 0 } else { value as u8 };
    } else if let Some(flag) = input_flag(mode) {
        settings.input_modes.set(flag, value != 0);
    } else if let Some(flag) = local_flag(mode) {
        settings.local_modes.set(flag, value != 0);
    } else if let Some(flag) = output_flag(mode) {
        settings.output_modes.set(flag, value != 0);
    }
}

fn character(mode: Pty) -> Option<SpecialCodeIndex> {
    Some(match mode {
        Pty::VINTR => SpecialCodeIndex::VINTR,
        Pty::VQUIT => SpecialCodeIndex::VQUIT,
        Pty::VERASE => SpecialCodeIndex::VERASE,
        Pty::VKILL => SpecialCodeIndex::VKILL,
        Pty::VEOF => SpecialCodeIndex::VEOF,
        Pty::VEOL => SpecialCodeIndex::VEOL,
        Pty::VEOL2 => SpecialCodeIndex::VEOL2,
        Pty::VSTART => SpecialCodeIndex::VSTART,
        Pty::VSTOP => SpecialCodeIndex::VSTOP,
        Pty::VSUSP => SpecialCodeIndex::VSUSP,
        Pty::VREPRINT => SpecialCodeIndex::VREPRINT,
        Pty::VWERASE => SpecialCodeIndex::VWERASE,
        Pty::VLNEXT => SpecialCodeIndex::VLNEXT,
        Pty::VDISCARD => SpecialCodeIndex::VDISCARD,
        _ => return None,
    })
}

fn input_flag(mode: Pty) -> Option<InputModes> {
    Some(match mode {
        Pty::IGNPAR => InputModes::IGNPAR,
        Pty::PARMRK => InputModes::PARMRK,
        Pty::INPCK => InputModes::INPCK,
        Pty::ISTRIP => InputModes::ISTRIP,
        Pty::INLCR => InputModes::INLCR,
        Pty::IGNCR => InputModes::IGNCR,
        Pty::ICRNL => InputModes::ICRNL,
        Pty::IUCLC => InputModes::IUCLC,
        Pty::IXON => InputModes::IXON,
        Pty::IXANY => InputModes::IXANY,
        Pty::IXOFF => InputModes::IXOFF,
        Pty::IMAXBEL => InputModes::IMAXBEL,
        Pty::IUTF8 => InputModes::IUTF8,
        _ => return None,
    })
}

fn local_flag(mode: Pty) -> Option<LocalModes> {
    Some(match mode {
        Pty::ISIG => LocalModes::ISIG,
        Pty::ICANON => LocalModes::ICANON,
        Pty::XCASE => LocalModes::XCASE,
        Pty::ECHO => LocalModes::ECHO,
        Pty::ECHOE => LocalModes::ECHOE,
        Pty::ECHOK => LocalModes::ECHOK,
        Pty::ECHONL => LocalModes::ECHONL,
        Pty::NOFLSH => LocalModes::NOFLSH,
        Pty::TOSTOP => LocalModes::TOSTOP,
        Pty::IEXTEN => LocalModes::IEXTEN,
        Pty::ECHOCTL => LocalModes::ECHOCTL,
        Pty::ECHOKE => LocalModes::ECHOKE,
        Pty::PENDIN => LocalModes::PENDIN,
        _ => return None,
    })
}

fn output_flag(mode: Pty) -> Option<OutputModes> {
    Some(match mode {
        Pty::OPOST => OutputModes::OPOST,
        Pty::OLCUC => OutputModes::OLCUC,
        Pty::ONLCR => OutputModes::ONLCR,
        Pty::OCRNL => OutputModes::OCRNL,
        Pty::ONOCR => OutputModes::ONOCR,
        Pty::ONLRET => OutputModes::ONLRET,
        _ => return None,
    })
}
