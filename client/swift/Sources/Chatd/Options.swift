// Options whose token comes from a closure.

extension ChatOptions {
    /// The defaults for a server. The client calls `token` to connect and before the token expires, and repeats a call
    /// that throws.
    public init(address: String, token: @escaping @Sendable () async throws -> String) {
        self.init(address: address, tokens: ClosureTokenSource(token))
    }
}

private final class ClosureTokenSource: TokenSource {
    private let fetch: @Sendable () async throws -> String

    init(_ fetch: @escaping @Sendable () async throws -> String) {
        self.fetch = fetch
    }

    func token() async throws -> String {
        try await fetch()
    }
}
