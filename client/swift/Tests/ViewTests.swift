// The outbox, the sequences and their cancellation.

import Chatd
import XCTest

final class ViewTests: XCTestCase {
    func testAMessageQueuedOfflineIsSentAfterARestart() async throws {
        let user = User()
        var offline: Chat! = try await user.openOffline()
        let peer = try await offline.direct(user: User().name)
        let key = try await offline.send(conversation: peer, text: "Later")
        let queued = try await offline.timeline(conversation: peer).until { _ in true }
        XCTAssertEqual(queued.items.map(\.unsent?.id), [key])
        offline = nil

        let chat = try await user.open()
        let sent = try await chat.timeline(conversation: peer).until { $0.items.map(\.unsent) == [nil] }
        XCTAssertEqual(sent.items.map(\.key), [key])
    }

    func testATimelineAppliesEveryChangeAndMergesThemForASlowReader() async throws {
        let chat = try await User().open()
        let peer = try await chat.direct(user: User().name)
        let timeline = chat.timeline(conversation: peer)
        var reader = timeline.makeAsyncIterator()
        _ = try await reader.next()
        for text in ["a", "b", "c"] { _ = try await chat.send(conversation: peer, text: text) }
        let sent = try await timeline.until { $0.items.map(\.unsent) == [nil, nil, nil] }.items
        var snapshot = try await reader.next()
        XCTAssertEqual(snapshot?.items.map(\.text), ["a", "b", "c"])

        try await chat.delete(conversation: peer, message: sent[0].id, forEveryone: false)
        try await chat.edit(conversation: peer, message: sent[2].id, text: "C", mentions: [])
        try await chat.setDraft(conversation: peer, thread: nil, text: "d")
        snapshot = try await reader.next()
        XCTAssertEqual(snapshot?.items.map(\.text), ["b", "C"])
        XCTAssertEqual(snapshot?.draft, "d")
    }

    func testTheListMovesAndUpdatesItsRows() async throws {
        let chat = try await User().openOffline()
        var reader = chat.conversations().makeAsyncIterator()
        for (peer, text, rows) in [("a", "1", ["1"]), ("b", "2", ["2", "1"]), ("a", "3", ["3", "2"]), ("a", "4", ["4", "2"])] {
            _ = try await chat.send(conversation: chat.direct(user: peer), text: text)
            let snapshot = try await reader.next()
            XCTAssertEqual(snapshot?.items.compactMap(\.last?.text), rows)
            // The order has a resolution of one millisecond.
            try await Task.sleep(for: .milliseconds(2))
        }
    }

    func testASearchYieldsItsPagesAndEnds() async throws {
        let chat = try await User().open()
        let peer = try await chat.direct(user: "echo")
        for text in ["red apple", "pear"] { _ = try await chat.send(conversation: peer, text: text) }
        try await chat.timeline(conversation: peer).until { $0.items.last?.text == "echo: pear" }
        let found = try await chat.search(query: SearchQuery(words: "apple", isLocal: true)).reduce([], +)
        XCTAssertEqual(found.map(\.text), ["echo: red apple", "red apple"])
    }

    func testTheStatusFollowsTheLifecycleAndEndsWithTheClient() async throws {
        var chat: Chat! = try await User().open()
        let statuses = chat.statusUpdates()
        try await statuses.until { $0 == .online }
        _ = try await chat.suspend(flushMs: 0)
        try await statuses.until { $0 == .suspended }
        chat.resume()
        try await statuses.until { $0 == .online }
        chat = nil
        try await finish(Task { for try await _ in statuses {} })
    }

    func testCancellationEndsALoopAtAnyMoment() async throws {
        let chat = try await User().openOffline()
        for delay in 0..<200 {
            let loop = Task { for try await _ in chat.conversations() {} }
            try await Task.sleep(for: .microseconds(delay * 10))
            loop.cancel()
            let error = await failure { try await finish(loop) }
            _ = try XCTUnwrap(error as? CancellationError)
        }
    }

    func testACancelledCallIsNotMadeWhenTheConnectionComes() async throws {
        let user = User()
        let (gate, opener) = AsyncStream<Void>.makeStream()
        let chat = try await user.open(token: {
            for await _ in gate {}
            return "dev:\(user.name)"
        })
        let call = Task { try await chat.createGroup(name: "Cancelled", members: [], kind: .plain) }
        try await Task.sleep(for: .milliseconds(300))
        call.cancel()
        let error = await failure { try await finish(call) }
        XCTAssert(error is CancellationError)

        opener.finish()
        _ = try await chat.createGroup(name: "Kept", members: [], kind: .plain)
        let list = try await chat.conversations().until { $0.items.contains { $0.name == "Kept" } }
        XCTAssertEqual(list.items.map(\.name), ["Kept"])
    }
}
