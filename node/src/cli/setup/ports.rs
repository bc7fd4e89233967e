//! Checks the ports that flags choose, and picks the others.

use super::{Service, SetupArgs, conflict};
use node_cli::CliError;
use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};

const HTTP_PORT: u16 = 7480;
const MESH_PORTS: std::ops::Range<u16> = 7481..7581;
/// Lower ports belong to well-known services, and by default need privileges.
const FIRST_USER_PORT: u16 = 1024;

/// Refuses a port that root can open, but the node's user cannot.
pub(super) fn check_privileges(arguments: &SetupArgs, service: &Service) -> Result<(), CliError> {
    let Some((user, remedy)) = service.lacks_privileged_ports() else { return Ok(()) };
    let setting = std::fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start").unwrap_or_default();
    let privileged = 1..setting.trim().parse().unwrap_or(FIRST_USER_PORT);

    let flags =
        [("--port", arguments.port), ("--http-port", arguments.http_port), ("--ticket-port", arguments.ticket_port)];
    for (flag, port) in flags {
        if let Some(port) = port.filter(|port| privileged.contains(port)) {
            return Err(conflict(format!(
                "the node's user {user} may not listen on port {port}; {remedy}, or choose another {flag}"
            )));
        }
    }
    Ok(())
}

/// Checks the chosen mesh and HTTP ports, and picks free ones for those that were not chosen.
pub(super) fn mesh_and_http(address: IpAddr, mesh: Option<u16>, http: Option<u16>) -> Result<(u16, u16), CliError> {
    let bind_mesh = |port| UdpSocket::bind((address, port)).and_then(|_| TcpListener::bind((address, port))).map(drop);
    let bind_http = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map(drop);

    let free = || MESH_PORTS.clone().find(|port| Some(*port) != http && bind_mesh(*port).is_ok());
    let mesh = mesh.or_else(free).unwrap_or(MESH_PORTS.start);
    bind_mesh(mesh).map_err(|error| unusable("--port", mesh, &error))?;

    // With port 0 the node picks a free port at each start, and the CLI finds it.
    let http = http.unwrap_or_else(|| if mesh != HTTP_PORT && bind_http(HTTP_PORT).is_ok() { HTTP_PORT } else { 0 });
    if http == mesh {
        return Err(CliError::usage("--port and --http-port must differ"));
    }
    bind_http(http).map_err(|error| unusable("--http-port", http, &error))?;
    Ok((mesh, http))
}

/// Checks the chosen port for tickets, or picks one. On loopback none is needed, because the HTTP API accepts tickets.
pub(super) fn tickets(address: IpAddr, chosen: Option<u16>, mesh: u16, http: u16) -> Result<Option<u16>, CliError> {
    let bind = |port| {
        if [mesh, http].contains(&port) {
            return Err(io::Error::other("the node uses it for --port or --http-port"));
        }
        TcpListener::bind((address, port)).map(drop)
    };
    match chosen {
        Some(0) => Ok(None),
        Some(port) => bind(port).map(|()| Some(port)).map_err(|error| unusable("--ticket-port", port, &error)),
        None if address.is_loopback() => Ok(None),
        None => Ok(ticket_candidates(mesh).find(|port| bind(*port).is_ok())),
    }
}

/// The ports from 100 above the mesh's. With the mesh on a well-known port such as 443, the usual ones.
fn ticket_candidates(mesh: u16) -> impl Iterator<Item = u16> {
    let base = if mesh < FIRST_USER_PORT { MESH_PORTS.start } else { mesh };
    (100..200).filter_map(move |above| base.checked_add(above))
}

fn unusable(flag: &str, port: u16, error: &io::Error) -> CliError {
    if error.kind() == io::ErrorKind::PermissionDenied && port < FIRST_USER_PORT {
        return conflict(format!(
            "this user may not listen on port {port}; run `setup` as root, or {}, or choose another {flag}",
            super::service::ALLOW_PORTS
        ));
    }
    conflict(format!("cannot listen on port {port}: {error}; choose another {flag}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ticket_port_is_never_a_well_known_one() {
        let first = |mesh| ticket_candidates(mesh).next();
        assert_eq!([443, 7481, 9000, 65_500].map(first), [Some(7581), Some(7581), Some(9100), None]);
    }
}
