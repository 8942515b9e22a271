// An encrypted chat in the terminal, for `chatd --dev`. It sends each line that you type, and prints the conversation.

import Chatd
import Foundation

func show(_ line: String) {
    FileHandle.standardOutput.write(Data("\(line)\n".utf8))
}

let arguments = CommandLine.arguments
guard arguments.count == 4 else {
    show("Pass the server, your name and your peer's, such as: ws://127.0.0.1:7443 bob alice")
    exit(2)
}
let (address, user, peer) = (arguments[1], arguments[2], arguments[3])

do {
    let options = ChatOptions(address: address) { [user] in "dev:\(user)" }
    let chat = try await Chat.open(directory: "chat-\(user)", user: user, options: options)
    let conversation = try await chat.encryptedDirect(user: peer)

    // The task is detached, because `readLine` blocks the main actor.
    let printer = Task.detached {
        var shown = Set<Int64>()
        for try await snapshot in chat.timeline(conversation: conversation) {
            for entry in snapshot.items where entry.content == .text && shown.insert(entry.key).inserted {
                show("<\(entry.senderDisplayName)> \(entry.text)")
            }
        }
    }
    while let line = readLine() {
        if !line.isEmpty { _ = try await chat.send(conversation: conversation, text: line) }
    }
    printer.cancel()
    let queued = try await chat.suspend(flushMs: 5000)
    if queued > 0 { show("Messages that wait for the next start: \(queued).") }
} catch {
    show("The chat has failed: \(error)")
    exit(1)
}
