//! The requests that create, change and read a group, and the one for the app's permissions.

use chat_proto::{
    capability::Capability,
    frame::{self, Body},
};
use chat_wire::{
    frame::{GroupState, Role},
    ids::{GroupId, UserId},
};

use crate::{AppPermissions, Client, GroupPermissions, PermissionsChange, RequestError};

/// A group or a channel, with the data that [`GroupState`] lacks.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct GroupDetails {
    /// The id, the name, the size and the user's own role.
    pub state: GroupState,
    /// Who may do what.
    pub permissions: GroupPermissions,
    /// The app's own id of the group, such as `order-1042`. It is empty unless the backend has set it.
    pub external_id: String,
    /// A text that the app's backend has set, such as JSON. The server does not announce a change.
    pub custom: String,
    /// The group's picture, or empty.
    pub avatar_url: String,
}

/// What [`Client::group_create_with`] creates.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct NewGroup {
    /// The group's name.
    pub name: String,
    /// The names of the members. The creator is the owner, and need not be named.
    pub members: Vec<String>,
    /// Creates a channel, as [`Client::channel_create`] does.
    pub channel: bool,
    /// The permissions that differ from the defaults.
    pub permissions: PermissionsChange,
}

impl NewGroup {
    /// A group with the default permissions.
    pub fn new(name: impl Into<String>, members: Vec<String>) -> Self {
        Self {
            name: name.into(),
            members,
            ..Self::default()
        }
    }
}

impl Client {
    /// Returns what the users of the app may do. The server does not announce a change.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn app_permissions(&self) -> Result<AppPermissions, RequestError> {
        match self
            .ask(Body::Permissions(frame::PermissionsGet {}))
            .await?
        {
            Body::AppPermissions(permissions) => Ok(AppPermissions::from_frame(permissions)),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    /// Creates a group or a channel with its permissions.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn group_create_with(&self, group: NewGroup) -> Result<GroupDetails, RequestError> {
        let permissions = Some(group.permissions).filter(|it| *it != PermissionsChange::default());
        self.check_known(group.permissions)?;
        if permissions.is_some() {
            // An older server would ignore the permissions, but it refuses this request.
            self.app_permissions().await?;
        }
        self.details(Body::GroupCreate(frame::GroupCreate {
            op_id: self.new_op(),
            name: group.name,
            members: group.members,
            channel: group.channel,
            permissions: permissions.map(PermissionsChange::to_frame),
        }))
        .await
    }

    /// Returns a group of the user with its permissions.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn group_details(&self, group: GroupId) -> Result<GroupDetails, RequestError> {
        self.details(Body::GroupGet(frame::GroupGet { group: group.0 }))
            .await
    }

    /// Changes the permissions of a group that the user owns.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn group_configure(
        &self,
        group: GroupId,
        change: PermissionsChange,
    ) -> Result<GroupDetails, RequestError> {
        self.check_known(change)?;
        self.details(Body::GroupConfigure(frame::GroupConfigure {
            op_id: self.new_op(),
            group: group.0,
            permissions: Some(change.to_frame()),
        }))
        .await
    }

    /// An older server would ignore the permission `pin`.
    fn check_known(&self, change: PermissionsChange) -> Result<(), RequestError> {
        change
            .pin
            .map_or(Ok(()), |_| self.require(Capability::Pins))
    }

    /// Joins an open group. It changes nothing for a member.
    ///
    /// # Errors
    /// [`RequestError`], with `NOT_ALLOWED` if the group is not open.
    pub async fn group_join(&self, group: GroupId) -> Result<GroupDetails, RequestError> {
        self.details(Body::GroupJoin(frame::GroupJoin {
            op_id: self.new_op(),
            group: group.0,
            external_id: String::new(),
        }))
        .await
    }

    /// Joins the open group to which the backend has given this id. It changes nothing for a member.
    ///
    /// # Errors
    /// [`RequestError`], with `NOT_FOUND` if no group has the id, and `NOT_ALLOWED` if it is not open.
    pub async fn group_join_external(
        &self,
        external_id: impl Into<String>,
    ) -> Result<GroupDetails, RequestError> {
        self.details(Body::GroupJoin(frame::GroupJoin {
            op_id: self.new_op(),
            group: 0,
            external_id: external_id.into(),
        }))
        .await
    }

    pub(super) async fn details(&self, body: Body) -> Result<GroupDetails, RequestError> {
        match self.ask(body).await? {
            Body::GroupState(state) => Ok(GroupDetails {
                permissions: GroupPermissions::from_frame(state.permissions.unwrap_or_default()),
                external_id: state.external_id.clone(),
                custom: state.custom.clone(),
                avatar_url: state.avatar_url.clone(),
                state: state.into(),
            }),
            _ => Err(RequestError::UnexpectedAnswer),
        }
    }

    async fn group_request(&self, body: Body) -> Result<GroupState, RequestError> {
        Ok(self.details(body).await?.state)
    }

    /// Creates a group; the creator is its owner and need not be named.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn group_create(
        &self,
        name: impl Into<String>,
        members: Vec<String>,
    ) -> Result<GroupState, RequestError> {
        Ok(self
            .group_create_with(NewGroup::new(name, members))
            .await?
            .state)
    }

    /// Creates a channel, which is a group of up to 100,000 members whose messages are stored once.
    /// They arrive as [`crate::Incoming::ChannelEvent`]. All methods for groups apply to it, except
    /// [`Client::marks`].
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn channel_create(
        &self,
        name: impl Into<String>,
        members: Vec<String>,
    ) -> Result<GroupState, RequestError> {
        let group = NewGroup {
            channel: true,
            ..NewGroup::new(name, members)
        };
        Ok(self.group_create_with(group).await?.state)
    }

    /// Renames a group.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn group_rename(
        &self,
        group: GroupId,
        name: impl Into<String>,
    ) -> Result<GroupState, RequestError> {
        self.group_request(Body::GroupUpdate(frame::GroupUpdate {
            op_id: self.new_op(),
            group: group.0,
            name: name.into(),
            avatar_url: None,
        }))
        .await
    }

    /// Sets a group's picture, or removes it with an empty URL. It needs the permission `rename`.
    ///
    /// # Errors
    /// [`RequestError`], with `UNSUPPORTED` if the server lacks the capability `extras`.
    pub async fn group_set_avatar(
        &self,
        group: GroupId,
        url: impl Into<String>,
    ) -> Result<GroupDetails, RequestError> {
        self.require(Capability::Extras)?;
        self.details(Body::GroupUpdate(frame::GroupUpdate {
            op_id: self.new_op(),
            group: group.0,
            name: String::new(),
            avatar_url: Some(url.into()),
        }))
        .await
    }

    /// Adds people by name.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn group_add(
        &self,
        group: GroupId,
        members: Vec<String>,
    ) -> Result<GroupState, RequestError> {
        self.group_request(Body::GroupAdd(frame::GroupAdd {
            op_id: self.new_op(),
            group: group.0,
            members,
        }))
        .await
    }

    /// Removes members.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn group_remove(
        &self,
        group: GroupId,
        members: Vec<UserId>,
    ) -> Result<GroupState, RequestError> {
        self.group_request(Body::GroupRemove(frame::GroupRemove {
            op_id: self.new_op(),
            group: group.0,
            members: members.into_iter().map(|user| user.0).collect(),
        }))
        .await
    }

    /// Leaves a group.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn group_leave(&self, group: GroupId) -> Result<GroupState, RequestError> {
        self.group_request(Body::GroupLeave(frame::GroupLeave {
            op_id: self.new_op(),
            group: group.0,
        }))
        .await
    }

    /// Gives a member another role.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn group_role(
        &self,
        group: GroupId,
        member: UserId,
        role: Role,
    ) -> Result<GroupState, RequestError> {
        self.group_request(Body::GroupRole(frame::GroupRole {
            op_id: self.new_op(),
            group: group.0,
            member: member.0,
            role: role.into(),
        }))
        .await
    }

    /// Name, size and one's own role.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn group(&self, group: GroupId) -> Result<GroupState, RequestError> {
        self.group_request(Body::GroupGet(frame::GroupGet { group: group.0 }))
            .await
    }
}
