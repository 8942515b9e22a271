// Errors, callbacks, transports, previews, recovery, and encryption with the TypeScript SDK.

import Chatd
import Synchronization
import XCTest

final class ConnectionTests: XCTestCase {
    func testErrorsAreTypedAndReadable() async throws {
        let invalid = await failure { try await User().open { $0.address = "ftp://" } }
        guard case .Invalid(let reason)? = invalid as? ChatError else { return XCTFail("\(invalid as Any)") }
        XCTAssertEqual(invalid?.localizedDescription, reason)

        let chat = try await User().open()
        let refused = await failure { try await chat.group(group: chat.groupId(externalId: "missing")) }
        guard case .Refused? = refused as? ChatError else { return XCTFail("\(refused as Any)") }

        try await chat.signOut()
        let closed = await failure { try await chat.outbox() }
        XCTAssertEqual(closed as? ChatError, .Closed)
    }

    func testAThrowingTokenClosureIsReportedAndCalledAgain() async throws {
        let user = User()
        let isDown = Mutex(true)
        let chat = try await user.open(token: {
            if isDown.withLock({ $0 }) { throw BackendIsDown() }
            return "dev:\(user.name)"
        })
        let error = try await chat.connectionError()
        XCTAssertEqual(error?.description.contains("BackendIsDown"), true, "\(error as Any)")
        isDown.withLock { $0 = false }
        try await chat.statusUpdates().until { $0 == .online }
    }

    func testQuicNeedsATrustedCertificate() async throws {
        for trusted in [caFile, nil] {
            let chat = try await User().open {
                $0.address = "quic://\(server)"
                $0.caFile = trusted
            }
            let error = try await chat.connectionError()
            XCTAssertEqual(error == nil, trusted != nil, "\(error as Any)")
        }
    }

    func testAVerifierDecidesAboutTheChain() async throws {
        let lines = try String(contentsOfFile: caFile, encoding: .utf8).split(separator: "\n")
        let certificate = try XCTUnwrap(Data(base64Encoded: lines.dropFirst().prefix { !$0.hasPrefix("-") }.joined()))
        for pinned in [certificate, Data()] {
            let chat = try await User().open {
                $0.address = "quic://\(server)"
                $0.verifier = PinningVerifier(pinned)
            }
            let error = try await chat.connectionError()
            XCTAssertEqual(error == nil, pinned == certificate, "\(error as Any)")
        }
    }

    func testAPreviewDecryptsAMessageThatTheSuspendedClientLacks() async throws {
        let (user, peer) = (User(), User())
        let (chat, sender) = try await (user.open(), peer.open())
        _ = try await sender.createGroup(name: "Publishes the keys", members: [], kind: .encrypted)
        let group = try await chat.encryptedDirect(user: peer.name)
        _ = try await chat.send(conversation: group, text: "Hello")
        try await sender.timeline(conversation: group).until { $0.items.last?.text == "Hello" }
        _ = try await chat.suspend(flushMs: 5000)
        let id = try await sender.sendAndAwait("Secret", to: group)
        let payload = ["conversation": "\(group)", "msg_id": "\(id)"]
        let entry = try await preview(directory: user.directory.path, user: user.name, options: user.options, payload: payload)
        XCTAssertEqual(entry?.text, "Secret")
    }

    func testOnlyTheRightRecoveryKeyRestoresTheHistory() async throws {
        let user = User()
        let old = try await user.open()
        let group = try await old.createGroup(name: "Notes", members: [], kind: .encrypted)
        _ = try await old.sendAndAwait("Kept", to: group)
        let key = try await old.createRecoveryKey()
        try await old.backUpHistory()

        let new = try await Chat.open(directory: user.directory.path + "-new", user: user.name, options: user.options)
        let wrong = await failure { try await new.restoreHistory(key: String(repeating: "0", count: 64)) }
        guard case .WrongKey? = wrong as? ChatError else { return XCTFail("\(wrong as Any)") }
        let count = try await new.restoreHistory(key: key)
        XCTAssertEqual(count, 1)
        try await new.timeline(conversation: group).until { $0.items.contains { $0.text == "Kept" } }
    }

    func testEncryptedTextsAndFilesGoToTypeScriptAndBack() async throws {
        let user = User()
        let chat = try await user.open()
        let group = try await chat.encryptedDirect(user: "echo")
        let timeline = chat.timeline(conversation: group)
        _ = try await chat.send(conversation: group, text: "Grüße 🦜")
        let answered = try await timeline.until { $0.items.last?.text == "echo: Grüße 🦜" }
        XCTAssertEqual(answered.conversation.kind, .encrypted)

        let bytes = Data((0..<200_000).map { UInt8($0 % 251) })
        let (original, copy) = (user.directory.appendingPathComponent("original"), user.directory.appendingPathComponent("copy"))
        try bytes.write(to: original)
        let file = FileInfo(name: "data.bin", mimeType: "application/octet-stream")
        _ = try await chat.sendFile(conversation: group, path: original.path, file: file, caption: "", options: SendOptions())
        let answer = try await timeline.compactMap { $0.items.last }.until {
            if case .media = $0.content { !$0.isMine } else { false }
        }
        try await chat.download(conversation: group, message: answer.id, path: copy.path)
        XCTAssertEqual(try Data(contentsOf: copy), bytes)
    }
}

private final class PinningVerifier: ChainVerifier {
    let certificate: Data

    init(_ certificate: Data) {
        self.certificate = certificate
    }

    func verify(chain: [Data], host: String) throws {
        if chain.first != certificate { throw ChatError.Invalid(reason: "\(host) has another certificate") }
    }
}
