//! Runs the commands of `docs/apps/push-to-talk.md` as they are written, and checks what `chatctl voice` stores.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use chat_tests::{
    node::Node,
    programs::{blocks, stdout},
    scratch,
    skip::skipped,
};
use chat_voice::{Recording, SAMPLE_RATE, codec};

use super::{similarity, sweep};

fn wav(samples: &[i16]) -> Result<Vec<u8>> {
    let data: Vec<u8> = samples.iter().flat_map(|it| it.to_le_bytes()).collect();
    let length = u32::try_from(data.len())?;
    let parts: [&[u8]; 9] = [
        b"RIFF",
        &(length + 36).to_le_bytes(),
        b"WAVEfmt \x10\0\0\0\x01\0\x01\0",
        &SAMPLE_RATE.to_le_bytes(),
        &(2 * SAMPLE_RATE).to_le_bytes(),
        b"\x02\0\x10\0",
        b"data",
        &length.to_le_bytes(),
        &data,
    ];
    Ok(parts.concat())
}

#[test]
fn the_page_runs_as_written() -> Result<()> {
    if Command::new("opusenc").arg("--version").output().is_err() {
        skipped(
            "docs/apps/push-to-talk.md",
            "opusenc of opus-tools is missing",
        );
        return Ok(());
    }
    let blocks = blocks("apps/push-to-talk.md", None, "sh")?;
    let [prepare, listen, talk] = &blocks[..] else {
        anyhow::bail!("the page has {} shell blocks", blocks.len());
    };
    let (node, folder) = (Node::start()?, scratch::folder()?);
    let shell = |script: &str| {
        let mut shell = node.shell("--timeout 60", script)?;
        shell.current_dir(&folder);
        anyhow::Ok(shell)
    };
    let run = |script: &str| stdout(&mut shell(script)?);
    let samples = sweep();
    fs::write(folder.path().join("speech.wav"), wav(&samples)?)?;
    run(prepare)?;
    let wrong = shell("chatctl --as alice voice talk group:crew speech.wav")?.output()?;
    ensure!(wrong.status.code() == Some(2));
    ensure!(String::from_utf8(wrong.stderr)?.contains("not an Ogg Opus file"));

    let mut listener = shell(listen)?
        .stderr(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()?;
    let mut remarks = BufReader::new(listener.stderr.take().context("no pipe")?).lines();
    ensure!(remarks.any(|line| line.is_ok_and(|line| line == "(listening)")));
    let history = run(talk)?;
    ensure_contains!(history, "audio/ogg");
    ensure!(listener.wait()?.success());
    let read = |name| anyhow::Ok(Recording::from_ogg(&fs::read(folder.path().join(name))?)?);
    let (sent, received) = (read("speech.opus")?, read("heard.opus")?);
    let arrived = received
        .packets
        .iter()
        .filter(|it| sent.packets.contains(it));
    ensure!(arrived.count() * 2 >= sent.packets.len());
    ensure!(similarity(&samples, &codec::decode(&sent)?) > 0.7);
    // Another implementation accepts the file.
    run("opusdec --quiet heard.opus heard.wav")?;
    Ok(())
}

#[test]
fn a_voice_message_keeps_the_output_gain_of_its_file() -> Result<()> {
    let (node, folder) = (Node::start()?, scratch::folder()?);
    let packets = vec![vec![0xf8, 0xff, 0xfe].into(); 5];
    let file = Recording { packets }.to_ogg_with_gain(-12 * 256);
    ensure_contains!(
        file.escape_ascii().to_string(),
        r"\x80\xbb\x00\x00\x00\xf4\x00"
    );
    fs::write(folder.path().join("quiet.opus"), &file)?;
    let script = r#"chatctl --as alice voice talk bob quiet.opus
        chatctl --as bob media download "$(chatctl --as bob history alice | grep -o 'http[^]]*')" stored.opus"#;
    stdout(node.shell("--timeout 60", script)?.current_dir(&folder))?;
    ensure!(fs::read(folder.path().join("stored.opus"))? == file);
    Ok(())
}
