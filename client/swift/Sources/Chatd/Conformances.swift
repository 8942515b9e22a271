// The standard protocols of the generated types.

import Foundation

// `Entry` is not `Identifiable`, because its identity is `key`. Its `id` changes when a queued message is sent.
extension Conversation: Identifiable {}
extension DeviceInfo: Identifiable {}
extension GroupInfo: Identifiable {}
extension Member: Identifiable {}
extension Profile: Identifiable {}

extension OutboxItem: Identifiable {
    public var id: Int64 { key }
}

extension ChatError: LocalizedError, CustomStringConvertible {
    public var errorDescription: String? { description }

    /// The cause in English.
    public var description: String {
        switch self {
        case .Invalid(let reason), .Refused(_, let reason), .Offline(let reason), .Encryption(let reason), .WrongKey(let reason),
            .WrongUser(let reason), .InUse(let reason), .DiskFull(let reason), .Corrupt(let reason), .Storage(let reason):
            reason
        case .Closed:
            "the client is closed"
        }
    }
}
