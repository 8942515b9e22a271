// The entry point on iOS and macOS.

#if canImport(Darwin)
import Foundation

extension Chat {
    /// Opens a user's chat with `DeviceStorage` and `SystemVerifier`, unless the options have a secret or a verifier.
    /// It follows network changes. On iOS, it also suspends in the background and resumes in the foreground.
    @MainActor
    public static func open(user: String, options: ChatOptions, appGroup: String? = nil) async throws -> Chat {
        var options = options
        options.deviceSecret = try options.deviceSecret ?? DeviceStorage.secret(appGroup: appGroup)
        options.verifier = options.verifier ?? SystemVerifier()
        let directory = try DeviceStorage.directory(user: user, app: options.app, appGroup: appGroup)
        let chat = try await Chat.open(directory: directory.path, user: user, options: options)
        // The chat owns its observer, whose address serves as a unique key.
        let observer = SystemObserver(chat)
        objc_setAssociatedObject(chat, Unmanaged.passUnretained(observer).toOpaque(), observer, .OBJC_ASSOCIATION_RETAIN)
        return chat
    }
}
#endif
