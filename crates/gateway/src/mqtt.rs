//! The MQTT gateway.

use millrace_host::tls::Lookup;

use crate::gateways::Frame;

/// The settings that begin with `millrace.gateway.mqtt.`, but for those of the port.
pub struct Settings;

impl Settings {
    /// The error is a sentence for the operator.
    pub fn read(_lookup: Lookup<'_>) -> Result<Settings, String> {
        Ok(Settings)
    }
}

/// Serves the port for ever.
pub async fn serve(mut frame: Frame, _settings: Settings) {
    loop {
        drop(frame.socket.next().await);
    }
}
