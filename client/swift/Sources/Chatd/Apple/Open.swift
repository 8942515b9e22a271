// The entry points on iOS and macOS.

#if canImport(Darwin)
import Foundation

extension Chat {
    /// Opens a user's chat with `DeviceStorage` and `SystemVerifier`, unless the options have a secret or a verifier.
    /// It follows network changes. On iOS, it also suspends in the background and resumes in the foreground.
    @MainActor
    public static func open(user: String, options: ChatOptions, appGroup: String? = nil) async throws -> Chat {
        let options = try options.forDevice(appGroup: appGroup, mayCreateSecret: true)
        let directory = try DeviceStorage.directory(user: user, app: options.app, appGroup: appGroup)
        let chat = try await Chat.open(directory: directory.path, user: user, options: options)
        // The chat owns its observer, whose address serves as a unique key.
        let observer = SystemObserver(chat)
        objc_setAssociatedObject(chat, Unmanaged.passUnretained(observer).toOpaque(), observer, .OBJC_ASSOCIATION_RETAIN)
        return chat
    }
}

/// Reads the message of a notification, whose `userInfo` is the payload. The other arguments are those of `Chat.open`.
public func preview(user: String, options: ChatOptions, appGroup: String? = nil, payload: [AnyHashable: Any]) async throws -> Entry? {
    let options = try options.forDevice(appGroup: appGroup, mayCreateSecret: false)
    let directory = try DeviceStorage.directory(user: user, app: options.app, appGroup: appGroup)
    let fields = (payload as? [String: Any] ?? [:]).compactMapValues { $0 as? String }
    return try await preview(directory: directory.path, user: user, options: options, payload: fields)
}

extension ChatOptions {
    fileprivate func forDevice(appGroup: String?, mayCreateSecret: Bool) throws -> ChatOptions {
        var options = self
        options.deviceSecret = try deviceSecret ?? DeviceStorage.secret(appGroup: appGroup, mayCreate: mayCreateSecret)
        options.verifier = verifier ?? SystemVerifier()
        return options
    }
}
#endif
