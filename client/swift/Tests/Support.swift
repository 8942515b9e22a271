// Clients of the server that test.sh has started, and waits with a deadline.

import Chatd
import Foundation
import XCTest

let server = ProcessInfo.processInfo.environment["TEST_ADDRESS"]!
let caFile = ProcessInfo.processInfo.environment["TEST_CA_FILE"]!

struct BackendIsDown: Error {}
struct TimedOut: Error {}

/// A new user with a directory.
struct User {
    let name = UUID().uuidString.lowercased()
    var directory: URL { FileManager.default.temporaryDirectory.appendingPathComponent(name) }
    var options: ChatOptions { ChatOptions(address: "ws://\(server)") { "dev:\(name)" } }

    func open(_ change: (inout ChatOptions) -> Void = { _ in }) async throws -> Chat {
        var options = options
        change(&options)
        return try await Chat.open(directory: directory.path, user: name, options: options)
    }

    func open(token: @escaping @Sendable () async throws -> String) async throws -> Chat {
        try await open { $0 = ChatOptions(address: $0.address, token: token) }
    }

    func openOffline() async throws -> Chat {
        try await open(token: { throw BackendIsDown() })
    }
}

/// Waits for a task, even if that ignores cancellation, for up to 20 seconds.
func finish<Value>(_ task: Task<Value, Error>) async throws -> Value {
    let done = XCTestExpectation()
    Task {
        _ = await task.result
        done.fulfill()
    }
    guard await XCTWaiter.fulfillment(of: [done], timeout: 20) == .completed else { throw TimedOut() }
    return try await task.value
}

/// Returns what the work throws.
func failure<Value>(of work: () async throws -> Value) async -> Error? {
    do {
        _ = try await work()
        return nil
    } catch {
        return error
    }
}

extension AsyncSequence where Self: Sendable, Element: Sendable {
    @discardableResult
    func until(_ isWanted: @escaping @Sendable (Element) -> Bool) async throws -> Element {
        let found = try await finish(Task { try await first(where: isWanted) })
        return try XCTUnwrap(found)
    }
}

extension Chat {
    /// Returns the message's id once the server has it.
    func sendAndAwait(_ text: String, to conversation: UInt64) async throws -> Int64 {
        let key = try await send(conversation: conversation, text: text)
        return try await timeline(conversation: conversation).compactMap { $0.items.first { $0.key == key } }.until { $0.unsent == nil }.id
    }

    func connectionError() async throws -> ChatError? {
        switch try await statusUpdates().until({ $0 != .connecting }) {
        case .offline(let error), .stopped(let error): error
        default: nil
        }
    }
}
