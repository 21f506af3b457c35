//! Calls storage drivers (CSI) and device plug-ins at their sockets.
