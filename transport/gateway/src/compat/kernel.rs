//! Parsers that turn `/proc` files into the data of Ganeti's collectors. They do no I/O.

use serde_json::{Value, json};

/// Ganeti's collector status codes.
pub(super) const STATUS_GOOD: u8 = 0;
const STATUS_BEING_FIXED: u8 = 1;
pub(super) const STATUS_UNKNOWN: u8 = 2;
pub(super) const STATUS_BAD: u8 = 4;

/// Combines statuses into the worst code and all messages.
pub(super) fn combine_statuses(parts: impl IntoIterator<Item = (u8, String)>) -> Value {
    let (codes, texts): (Vec<u8>, Vec<String>) =
        parts.into_iter().filter(|part| part.0 != STATUS_GOOD).unzip();
    json!({ "code": codes.into_iter().max().unwrap_or(STATUS_GOOD), "message": texts.join("\n") })
}

pub(super) fn number_or_text(word: &str) -> Value {
    word.parse::<i64>().map_or_else(|_| json!(word), Value::from)
}

/// Returns each CPU's busy ticks from `/proc/stat`.
pub(super) fn parse_busy_ticks(stat: &str) -> Vec<u64> {
    let lines = stat.lines().filter(|line| line.starts_with("cpu") && !line.starts_with("cpu "));
    let busy = |line: &str| {
        let words = line.split_whitespace().enumerate();
        // Skip the name, idle and iowait. Guest time is already included in user time.
        let counted = words.filter(|(column, _)| [1, 2, 3, 6, 7, 8].contains(column));
        counted.filter_map(|(_, word)| word.parse::<u64>().ok()).fold(0, u64::saturating_add)
    };
    lines.map(busy).collect()
}

pub(super) fn parse_diskstats(text: &str) -> Value {
    let keys = "major minor name readsNum mergedReads secRead timeRead writes mergedWrites \
        secWritten timeWrite ios timeIO wIOmillis";
    let device = |line: &str| {
        Value::from_iter(keys.split(' ').zip(line.split_whitespace().map(number_or_text)))
    };
    text.lines().map(device).collect()
}

const INDICATORS: [(&str, &str); 13] = [
    ("ns", "networkSend"),
    ("nr", "networkReceive"),
    ("dw", "diskWrite"),
    ("dr", "diskRead"),
    ("al", "activityLog"),
    ("bm", "bitMap"),
    ("lo", "localCount"),
    ("pe", "pending"),
    ("ua", "unacknowledged"),
    ("ap", "applicationPending"),
    ("ep", "epochs"),
    ("wo", "writeOrder"),
    ("oos", "outOfSync"),
];

/// Returns the word after `key`, with or without a space in between.
fn word_after<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.split_once(key)?.1.split_whitespace().next()
}

fn parse_sync_status(text: &str) -> Option<Value> {
    let (percent, rest) = text.split_once("sync'ed:")?.1.split_once('%')?;
    let (progress, unit) = word_after(rest, "(")?.split_once(')')?;
    let speed = |key| word_after(rest, key)?.replace(',', "").parse::<u64>().ok();
    let mut status = json!({
        "percentage": percent.trim().parse::<f64>().ok()?,
        "progress": progress,
        "progressUnit": if unit == "M" { "MegaByte" } else { "KiloByte" },
        "timeToFinish": word_after(rest, "finish:")?,
        "speed": speed("speed:")?,
        "speedUnit": "KiloByte/Second",
    });
    if let Some(wanted_speed) = speed("want:") {
        status["want"] = json!(wanted_speed);
    }
    Some(status)
}

/// Parses the lines of one device in `/proc/drbd`.
fn parse_device(minor: u32, text: &str, instance: Value) -> Value {
    let mut info = json!({ "minor": minor, "connectionState": word_after(text, "cs:") });
    let pair = |key| word_after(text, key).and_then(|word| word.split_once('/'));
    let Some((roles, disks)) = pair("ro:").zip(pair("ds:")) else { return info };
    let flags = Vec::from_iter(text.lines().next().unwrap_or_default().split_whitespace().skip(4));
    let indicator =
        |(short, name)| Some((name, number_or_text(word_after(text, &format!(" {short}:"))?)));
    let details = json!({
        "localRole": roles.0, "remoteRole": roles.1, "localState": disks.0, "remoteState": disks.1,
        "replicationProtocol": flags.first().filter(|word| word.len() == 1).unwrap_or(&" "),
        "ioFlags": flags.last(),
        "perfIndicators": Value::from_iter(INDICATORS.into_iter().filter_map(indicator)),
        "instance": instance,
    });
    for (key, value) in details.as_object().into_iter().flatten() {
        info[key] = value.clone();
    }
    if let Some(status) = parse_sync_status(text) {
        info["syncStatus"] = status;
    }
    info
}

fn device_status(device: &Value) -> (u8, String) {
    let minor = &device["minor"];
    let state = device["connectionState"].as_str().unwrap_or_default();
    let has_failed = matches!(device["localState"].as_str(), Some("Diskless" | "Failed"));
    match state {
        _ if has_failed => (STATUS_BAD, format!("{minor}: its storage has failed")),
        "StandAlone" | "Disconnecting" | "TearDown" => {
            (STATUS_BAD, format!("{minor}: not replicated"))
        }
        "Unconnected" | "Timeout" | "BrokenPipe" | "NetworkFailure" | "ProtocolError"
        | "WFConnection" | "WFReportParams" => {
            (STATUS_BEING_FIXED, format!("{minor}: reconnecting"))
        }
        _ => (STATUS_GOOD, String::new()),
    }
}

/// Parses `/proc/drbd`. `text` is empty if the kernel module is not loaded.
pub(super) fn parse_drbd(text: &str, instance_of: impl Fn(u32) -> Value) -> Value {
    let mut blocks: Vec<(u32, String)> = Vec::new();
    for line in text.lines() {
        match line.split_once(": cs:").and_then(|(minor, _)| minor.trim().parse().ok()) {
            Some(minor) => blocks.push((minor, line.to_owned())),
            None => {
                if let Some((_, block)) = blocks.last_mut() {
                    *block += &format!("\n{line}");
                }
            }
        }
    }
    let devices = Vec::from_iter(
        blocks.iter().map(|(minor, text)| parse_device(*minor, text, instance_of(*minor))),
    );
    let part =
        |key| word_after(text, key).map(|word| word.split(['/', ')']).next().unwrap_or_default());
    let keys = [
        ("version", "version:"),
        ("api", "api:"),
        ("proto", "proto:"),
        ("srcversion", "srcversion:"),
        ("gitHash", "GIT-hash:"),
    ];
    let version =
        Value::from_iter(keys.into_iter().filter_map(|(name, key)| Some((name, part(key)?))));
    let is_drbd_9 = part("version:").is_some_and(|version| version.starts_with('9'));
    let unlisted = is_drbd_9
        .then(|| (STATUS_UNKNOWN, "DRBD 9 lists no devices; see `gnt-cluster verify`".into()));
    let status = combine_statuses(devices.iter().map(device_status).chain(unlisted));
    json!({ "versionInfo": version, "deviceInfos": devices, "status": status })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRBD: &str = "version: 8.4.11 (api:1/proto:86-101)\nsrcversion: 19D914EA \n \
        0: cs:SyncSource ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----\n    \
        ns:10 nr:0 dw:0 dr:12 al:8 bm:0 lo:0 pe:1 ua:0 ap:0 ep:1 wo:f oos:4096\n\t\
        [===>....] sync'ed: 25.0% (4096/8192)K\n\tfinish: 0:00:02 speed: 1,024 (1,024) K/sec\n \
        1: cs:Unconfigured\n\n 7: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C r-----";

    // covers: X183 X184
    #[test]
    fn parses_drbd_devices_and_reports_worst_status() {
        let report = parse_drbd(DRBD, |minor| json!(format!("web{minor}")));
        let first = &report["deviceInfos"][0];
        assert_eq!(report["versionInfo"]["proto"], "86-101");
        assert_eq!(
            (&first["remoteState"], &first["instance"]),
            (&json!("Inconsistent"), &json!("web0"))
        );
        assert_eq!(
            (&first["replicationProtocol"], &first["ioFlags"]),
            (&json!("C"), &json!("r-----"))
        );
        assert_eq!(first["perfIndicators"]["outOfSync"], 4096);
        assert_eq!(first["syncStatus"]["speed"], 1024);
        assert_eq!(
            report["deviceInfos"][1],
            json!({ "minor": 1, "connectionState": "Unconfigured" })
        );
        assert_eq!(report["status"], json!({ "code": 1, "message": "7: reconnecting" }));
    }

    #[test]
    fn parsers_never_panic() {
        bolero::check!().with_type::<String>().for_each(|text| {
            drop((
                parse_drbd(&format!(" 0: cs:{text}"), |_| Value::Null),
                parse_diskstats(text),
                parse_busy_ticks(text),
            ));
        });
    }
}
